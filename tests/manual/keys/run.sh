#!/bin/sh
# Replaces the keys of three masters and two nodes on both stores, with crashes, and under a pod that uses the API.
# usage: sh tests/manual.sh keys [ARGUMENTS OF PYTEST]
# Needs root.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/keys/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "containers need root" "run as root"
is_built || build_packages
node_packages
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt
KUBECTL=${KUBECTL:-$(sh tests/programs/get.sh kubectl)}
ETCD=${ETCD:-$(sh tests/programs/etcd.sh)}
export KUBECTL ETCD

# The hosts' network has no way out, and leaves the machine's own alone.
exec unshare --net sh -c 'ip link set lo up && exec "$@"' sh .venv/bin/python -m pytest -x tests/manual/keys/test_masters.py tests/manual/keys/test_pods.py "$@"
