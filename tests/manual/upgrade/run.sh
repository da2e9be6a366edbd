#!/bin/sh
# Upgrades three masters and a node from the last release to this checkout, under load. Needs root.
# usage: sh tests/manual.sh upgrade [rolling|back-1|back-3 ...]      no argument: all of them
#   rolling  the upgrade, with crashes;  back-N  N masters are upgraded, and go back
# OLD_KNARR=FILE: the `knarr` of an existing build of that release
# Without OLD_KNARR, the release is built once from this clone's history into .cache/releases.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

for scenario do
    case $scenario in
    rolling | back-1 | back-3) ;;
    -h | --help) show_help tests/manual/upgrade/run.sh ;;
    *) usage_error tests/manual/upgrade/run.sh "no scenario $scenario" ;;
    esac
done
[ "$(id -u)" = 0 ] || fail "this test needs root" "run it as root"
is_built || build_packages
node_packages
install_packages sysctl=procps restic=restic
build
local_images
old=${OLD_KNARR:-$(sh tests/programs/release.sh "$OLDEST_VERSION")}
exec .venv/bin/python -m tests.manual.upgrade.run "$old" "$images" "$@"
