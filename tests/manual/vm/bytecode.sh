#!/bin/sh
# Compiles a package's modules into DIR/bytecode.tar, with the guest's Python but without emulation. In the guest, that
# would take minutes at each installation. `sh tests/manual.sh packages` installs the package without this help.
# usage: sh tests/manual/vm/bytecode.sh DIR DEB
set -eu
. deploy/lib.sh
. tests/manual/packages/python.sh
root=$1/root
prefix=usr/lib/knarr

rm -rf "${root:?}/$prefix"
dpkg-deb --fsys-tarfile "$2" | tar -x -C "$root" ./$prefix
link_copied_python "$root"
chroot "$root" /$prefix/bin/python -I -m compileall -q /$prefix/site-packages
(cd "$root" && find $prefix -name __pycache__ | tar -c -T -) >"$1/bytecode.tar"
