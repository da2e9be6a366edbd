#!/bin/sh
# Shows a cluster of several hosts on one machine: three masters and two nodes, each in a network namespace of its own. A page is
# served across hosts, and a master is killed while a client goes on writing.
# usage: sh deploy/ha/up.sh          DATA_DIR=D: where the hosts' data lies (/var/lib/knarr-ha)          sh deploy/ha/down.sh removes it all
set -eu
cd "$(dirname "$0")/../.."
. deploy/lib.sh
no_arguments deploy/ha/up.sh "$@"
[ "$(id -u)" = 0 ] || fail "network namespaces need root" "run as root"

is_built || build_packages
node_packages
build
local_images
exec .venv/bin/python deploy/ha/show.py up --data-dir "${DATA_DIR:-/var/lib/knarr-ha}" --images "$images"
