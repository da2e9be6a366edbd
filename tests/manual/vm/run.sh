#!/bin/sh
# Installs the .deb in a Debian 13 guest, runs workloads, reboots it and cuts its power. Needs root.
# usage: sh tests/manual.sh vm [PYTEST ARGUMENTS]      -k own, -k cri, -k docker: one runtime
#        --prepare: only install what the test needs, and build the guest's disk
#        DEB=FILE: test this package instead of building one
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/vm/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "building the guest's disk needs root" "run as root"
install_packages qemu-system-x86_64=qemu-system-x86 qemu-img=qemu-utils mmdebstrap=mmdebstrap mke2fs=e2fsprogs ssh=openssh-client \
    systemctl=systemd busybox=busybox-static /usr/share/keyrings/debian-archive-keyring.gpg=debian-archive-keyring
use_python
use_kubectl

if [ ! -e .cache/vm/disk.raw ] || [ tests/manual/vm/disk.sh -nt .cache/vm/disk.raw ]; then
    say "building the guest's disk"
    sh tests/manual/vm/disk.sh "$PWD/.cache/vm"
fi
[ "${1:-}" != --prepare ] || exit 0

if [ -z "${DEB:-}" ]; then
    rm -rf .cache/vm/dist
    sh deploy/package.sh --arch amd64 --out .cache/vm/dist
    DEB=$(ls .cache/vm/dist/*.deb)
fi
sh tests/manual/vm/bytecode.sh "$PWD/.cache/vm" "$DEB"

export DEB
exec .venv/bin/python -m pytest -m manual tests/manual/vm/test_guest.py -vv --durations=0 "$@"
