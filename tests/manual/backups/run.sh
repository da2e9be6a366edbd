#!/bin/sh
# Loses all masters under a node with real containers, and restores a backup. Also exchanges files with the program age.
# usage: sh tests/manual.sh backups [PYTEST ARGUMENT ...]
# Needs root.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/backups/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "containers need root" "run as root"
build_packages
node_packages
install_packages age=age
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt
KUBECTL=${KUBECTL:-$(sh tests/programs/get.sh kubectl)}
export KUBECTL

# The hosts' network has no way out, and leaves the machine's own alone.
exec unshare --net sh -c 'ip link set lo up && exec "$@"' sh .venv/bin/python -m pytest tests/manual/backups/test_lost_masters.py "$@"
