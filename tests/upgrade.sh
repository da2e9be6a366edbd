#!/bin/sh
# Upgrades three masters and a node from the release 5ec7ced to this checkout, under load. Needs root.
# usage: sh tests/upgrade.sh      OLD_KNARR=FILE: the `knarr` of an existing build of that release
# Without OLD_KNARR, the release is built once from this clone's history into .cache/releases.
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh
no_arguments tests/upgrade.sh "$@"

[ "$(id -u)" = 0 ] || fail "this test needs root" "run it as root"
is_built || build_packages
node_packages
install_packages sysctl=procps
build
local_images
old=${OLD_KNARR:-$(sh tests/release.sh 5ec7ced)}
exec .venv/bin/python tests/upgrade/run.py "$old" "$images"
