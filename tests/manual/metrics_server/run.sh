#!/bin/sh
# Installs metrics-server from its own manifests on three masters, and checks that it takes over metrics.k8s.io.
# usage: sh tests/manual.sh metrics_server
# Needs root. The first run builds metrics-server from its Go module, which takes some minutes.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/metrics_server/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "containers need root" "run as root"
build_packages
node_packages
build

program=$(sh tests/programs/get.sh metrics-server)
source=$(cd "$(dirname "$program")/go/metrics-server" && "$(sh "$OLDPWD/tests/programs/go.sh")" mod download -json sigs.k8s.io/metrics-server |
    sed -n 's/.*"Dir": "\(.*\)",/\1/p')
KUBECTL=${KUBECTL:-$(sh tests/programs/get.sh kubectl)}
export KUBECTL PYTHONPATH="$PWD"

# The hosts' network has no way out, and leaves the machine's own alone.
exec unshare --net sh -c 'ip link set lo up && exec "$@"' sh .venv/bin/python -m tests.manual.metrics_server.run "$program" "$source/manifests/base"
