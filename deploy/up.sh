#!/bin/sh
# One command on a fresh machine: builds knarr, starts a cluster on this machine, runs a real workload and shows it.
# usage: sh deploy/up.sh          BUILD_ONLY=1: stop after the build (.venv/bin/knarr)     DATA_DIR=D: where the cluster lies
#        RUNTIME=docker: run pods on this machine's Docker, which is installed if it is missing
#        UNOPTIMIZED="CRATE ...": compile these crates quickly, while you edit them
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh
no_arguments deploy/up.sh "$@"

is_built || build_packages
[ -n "${BUILD_ONLY:-}" ] || [ "$(id -u)" != 0 ] || { node_packages; [ "${RUNTIME:-}" != docker ] || docker_packages; }
build
[ -z "${BUILD_ONLY:-}" ] || { say "built: .venv/bin/knarr"; exit 0; }
[ "$(id -u)" = 0 ] || fail "containers need root" "run as root, or try: .venv/bin/knarr up --runtime hollow"

local_images

data_dir=${DATA_DIR:-/var/lib/knarr}
say "starting the cluster"
.venv/bin/knarr up --detach ${RUNTIME:+--runtime "$RUNTIME"} --data-dir "$data_dir"
exec .venv/bin/python deploy/show.py --data-dir "$data_dir" --images $images
