#!/bin/sh
# Tests the packages that `sh deploy/package.sh` has built. Needs root and the package registries; not part of tests/run.sh.
# usage: sh tests/manual.sh packages [pythons|install|arm64|source ...]      no argument: all of them
#   pythons  the wheel with the newest and with the lowest versions of its dependencies
#   install  install.sh in a minimal Debian: install, upgrade, remove, install again, upgrade from 0.6 and go back
#   arm64    the arm64 package under qemu-user, with conda-forge's Python; needs micromamba
#   source   pip install from the sdist, from git and from a directory; compiles three times
# DIST=DIR: the packages (dist). SUITES: Debian's (bookworm trixie).
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh
. tests/manual/packages/python.sh

for stage in "$@"; do
    case $stage in
    pythons | install | arm64 | source) ;;
    -h | --help) show_help tests/manual/packages/run.sh ;;
    *) usage_error tests/manual/packages/run.sh "no stage $stage" ;;
    esac
done
[ "$(id -u)" = 0 ] || fail "namespaces and chroots need root" "run as root"
dist=$(realpath -m "${DIST:-dist}")
[ -e "$dist/install.sh" ] || fail "there are no packages in $dist" "sh deploy/package.sh"
checkout=$PWD
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
install_packages ip=iproute2 debootstrap=debootstrap /usr/share/keyrings/debian-archive-keyring.gpg=debian-archive-keyring
need_tools "$UV_REQUIREMENT"

# offline COMMAND ...: runs it outside the checkout, with only a loopback link
offline() { (cd "$scratch" && unshare --net sh -ec 'ip link set lo up; exec "$@"' sh "$@"); }
smoke() { offline "$scratch/venv/bin/python" "$checkout/tests/manual/packages/smoke.py"; }

# debian NAME SUITE [OPTION ...]: sets $root to a minimal Debian, which is kept in .cache
debian() {
    root=$checkout/.cache/packages/$1 suite=$2
    shift 2
    [ ! -d "$root" ] || return 0
    say "downloading Debian $suite"
    rm -rf --one-file-system "$root.new"
    mkdir -p "$root.new"
    unshare --mount debootstrap --variant=minbase "$@" "$suite" "$root.new" >"$root.log" || fail "debootstrap failed" "see $root.log"
    mv "$root.new" "$root"
}

# check_wheel [OPTION ...]
check_wheel() {
    uv venv -q --no-project --clear --python "$checkout/.cache/tools/bin/python" "$scratch/venv"
    uv pip install --python "$scratch/venv" --only-binary :all: "$@" "$dist"/knarr-*_"$(uname -m)".whl
    smoke
}

stage_pythons() {
    check_wheel -q
    say "the lowest versions that pyproject.toml allows"
    check_wheel --resolution lowest-direct -r pyproject.toml --all-extras
}

# old_packages DIRECTORY: the scripts of 0.6, and what they make of a stand-in for its wheel
old_packages() {
    mkdir "$1"
    git archive "$(release_commit 0.6)" deploy LICENSE | tar -x -C "$1" || fail "this clone lacks the release 0.6" "run: git fetch --unshallow"
    python tests/manual/packages/stand_in.py "$1"
    python "$1/deploy/packaging/deb.py" "$1"/knarr-*.whl "$1"
}

stage_install() {
    old_packages "$scratch/old"
    for suite in ${SUITES:-bookworm trixie}; do
        debian "$suite" "$suite"
        copy=$scratch/$suite
        cp -a "$root" "$copy"
        cp -r "$dist" "$copy/dist"
        cp -r "$scratch/old" "$copy/old"
        cp -r tests/manual/packages "$copy/tests"
        copy_python "$copy"
        cp /etc/hosts /etc/resolv.conf "$copy/etc"
        # The wheels' dependencies, as for a host that cannot reach PyPI
        pip download -q --only-binary :all: -d "$copy/wheels" "$dist"/knarr-*_"$(uname -m)".whl
        # All processes and mounts of the test end with these namespaces.
        unshare --pid --kill-child --root "$copy" --mount sh -c 'mount -t proc proc /proc && sh /tests/install.sh'
    done
}

stage_arm64() {
    install_packages qemu-aarch64-static=qemu-user-static
    debian arm64 trixie --arch=arm64 --download-only --include=libstdc++6
    copy=$scratch/arm64
    for deb in "$root"/var/cache/apt/archives/*.deb "$dist"/knarr_*_arm64.deb; do dpkg-deb --extract "$deb" "$copy"; done
    micromamba create -y -q -p "$copy$COPIED_PYTHON" --platform linux-aarch64 --override-channels -c conda-forge "python=$PYTHON_VERSION" ||
        fail "cannot install Python $PYTHON_VERSION for arm64 from conda-forge" "install micromamba"
    link_copied_python "$copy"
    cp tests/manual/packages/smoke.py "$copy"
    cp tests/manual/packages/emulate.sh "$scratch" # That namespace's root cannot enter another user's home.
    offline unshare --map-root-user --mount --pid --kill-child sh "$scratch/emulate.sh" "$copy" /usr/lib/knarr/bin/python /smoke.py
}

stage_source() {
    build_packages
    need_rust
    export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$scratch/target}"
    for source in "$dist"/knarr-*.tar.gz "git+file://$scratch/clone" .; do
        say "pip install $source"
        git clone -q . "$scratch/clone"
        python -m venv --clear "$scratch/venv"
        (cd "$scratch/clone" && "$scratch/venv/bin/pip" install --disable-pip-version-check -q "$source")
        rm -rf "$scratch/clone"
        smoke
    done
}

[ $# -gt 0 ] || set -- pythons install arm64 source
for stage in "$@"; do
    say "stage $stage"
    "stage_$stage"
    say "stage $stage passed"
done
