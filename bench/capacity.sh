#!/bin/sh
# Measures and records what the documents say about the hot path, the start, the agent in a large cluster, and masters
# under faults, all at one commit. Needs root, 20 GiB of memory, and two to three hours of an otherwise idle machine.
# usage: sh bench/capacity.sh
set -eu
cd "$(dirname "$0")/.."

sh deploy/package.sh --optimize --arch "$(uname -m)"
.venv/bin/python -m compileall -q python/knarr
.venv/bin/python -m tools bench --record rates wheel node start crowd crowd-large restart
.venv/bin/python -m tools scale --record --failover 5000
.venv/bin/python -m tools scale --record --failover 1000 --etcd
.venv/bin/python -m tools scale --record --failover 10000
