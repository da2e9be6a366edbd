# What the scripts of the tests share. Source it in the project's root.

. deploy/lib.sh

# The tests start thousands of Python processes. Without cached bytecode, each would compile its modules again.
unset PYTHONDONTWRITEBYTECODE
# With this variable, knarr would also read the kubeconfig of the user who called sudo, and print other hints.
unset SUDO_USER

# need_root WHAT
need_root() { [ "$(id -u)" = 0 ] || fail "$1 needs root" "run it as root"; }

# release_commit NUMBER: prints nothing if there is no such release
release_commit() {
    tr -d '`' <docs/reference/compatibility.md | awk -v name="$1" '/^\| [0-9]/ && ($2 == name "" || $4 == name "") { print $4 }'
}

program_path() { sh tests/programs/get.sh "$1"; }
get_programs() { for program in "$@"; do program_path "$program" >/dev/null; done; }

# offline COMMAND ...: runs it in a network namespace that has only a loopback link
offline() { unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$@"; }

# use_python: builds knarr, adds the tools of the tests, and activates .venv
use_python() {
    is_built || build_packages
    build
    if ! cmp -s tests/requirements.txt .venv/requirements.txt; then
        .venv/bin/pip install --disable-pip-version-check --no-compile -q -r tests/requirements.txt
        cp tests/requirements.txt .venv/requirements.txt
    fi
    export VIRTUAL_ENV="$PWD/.venv" PATH="$PWD/.venv/bin:$PATH"
}

use_kubectl() {
    KUBECTL=${KUBECTL:-$(program_path kubectl)}
    export KUBECTL
}

use_etcd() {
    ETCD=$(sh tests/programs/etcd.sh)
    export ETCD
}

# without_disk_pressure COMMAND ...: runs it with a TMPDIR of which at least a fifth is free. Needs root.
# A node evicts its pods when less than 15 % of its disk is free, however many gigabytes that is. On a fuller disk, the
# command therefore gets a file system of its own, in a sparse file that is as large as the free space.
without_disk_pressure() (
    read -r blocks free_blocks block_size <<END
$(stat --file-system --format '%b %a %S' "${TMPDIR:-/tmp}")
END
    if [ $((free_blocks * 5)) -lt "$blocks" ]; then
        say "the disk of ${TMPDIR:-/tmp} is over 80 % full, so the tests get a file system of their own"
        disk=$(mktemp -d -t kn.XXX) || exit # short, because the path of a socket is limited
        trap 'umount --lazy --quiet "$disk" || true; rm -f "$disk/image"; rmdir "$disk"' EXIT
        trap 'exit 130' INT TERM HUP
        mount_new_file_system "$disk" $((free_blocks * block_size)) ||
            fail "cannot mount a file system on $disk" "free a fifth of that disk, or set TMPDIR to another"
        export TMPDIR="$disk"
    fi
    "$@"
)

# mount_new_file_system DIRECTORY BYTES: the mount hides its own file, DIRECTORY/image
mount_new_file_system() {
    truncate --size "$2" "$1/image" &&
        mkfs.ext4 -q -m 0 "$1/image" &&
        mount -o loop "$1/image" "$1" &&
        chmod 1777 "$1"
}
