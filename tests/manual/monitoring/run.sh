#!/bin/sh
# Checks deploy/monitoring: each alert rule with promtool, and then a real Prometheus on three masters.
# usage: sh tests/manual.sh monitoring
# Needs root, micromamba for Prometheus, and Debian for promtool. It takes about ten minutes.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/monitoring/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "containers need root" "run as root"
build_packages
node_packages
build

prometheus=$(sh tests/programs/get.sh prometheus)
KUBECTL=${KUBECTL:-$(sh tests/programs/get.sh kubectl)}
export KUBECTL PYTHONPATH="$PWD"

.venv/bin/python -m tests.manual.monitoring.rules "$(sh tests/programs/get.sh promtool)"
# The hosts' network has no way out, and leaves the machine's own alone.
exec unshare --net sh -c 'ip link set lo up && exec "$@"' sh .venv/bin/python -m tests.manual.monitoring.run "$prometheus"
