# What the scripts of the tests share. Source it in the project's root.

. deploy/lib.sh

# The tests start thousands of Python processes. Without cached bytecode, each would compile its modules again.
unset PYTHONDONTWRITEBYTECODE

# need_root WHAT
need_root() { [ "$(id -u)" = 0 ] || fail "$1 needs root" "run it as root"; }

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
