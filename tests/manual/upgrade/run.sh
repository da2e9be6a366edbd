#!/bin/sh
# Upgrades three masters and a node from a release to this checkout, under load. Needs root.
# With 0.6, it also takes one master and three back to that release.
# usage: sh tests/manual.sh upgrade [0.6 | 0.5 | 0.4 | 0.3 | 0.2]
# OLD_KNARR=FILE: the `knarr` of an existing build of that release
# Without OLD_KNARR, the release is built once from this clone's history into .cache/releases.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case $#:${1:-} in
1:-h | 1:--help) show_help tests/manual/upgrade/run.sh ;;
0: | 1:0.[2-6]) release=${1:-0.6} ;;
*) usage_error tests/manual/upgrade/run.sh "expected 0.6, 0.5, 0.4, 0.3 or 0.2" ;;
esac
[ "$(id -u)" = 0 ] || fail "this test needs root" "run it as root"
is_built || build_packages
node_packages
install_packages sysctl=procps restic=restic
build
local_images
old=${OLD_KNARR:-$(sh tests/programs/release.sh "$release")}
exec .venv/bin/python -m tests.manual.upgrade.run "$release" "$old" "$images"
