#!/bin/sh
# Removes all that deploy/up.sh made but the build: processes, containers, namespaces, links, nftables tables, mounts, cgroups, state.
# It lists the volumes and backups, and asks. Without a terminal, it keeps them, as `knarr down --purge` does.
# usage: sh deploy/down.sh        DATA_DIR=D: as given to up.sh
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh
no_arguments deploy/down.sh "$@"
[ -x .venv/bin/knarr ] || fail "nothing was built here" "sh deploy/up.sh builds and starts"
! has_other_python .venv || fail ".venv was not made with Python $PYTHON_VERSION" "BUILD_ONLY=1 sh deploy/up.sh makes it anew"
data_dir=${DATA_DIR:-/var/lib/knarr}
if [ -n "$(find "$data_dir/" -mindepth 1 -maxdepth 1 ! -name lost+found 2>/dev/null)" ]; then
    exec .venv/bin/knarr down --purge --data-dir "$data_dir"
elif ! said=$(.venv/bin/knarr down --purge --data-dir "$data_dir" 2>&1); then
    # A missing cluster is not an error, but another user's cluster, which this user cannot read, is one.
    case $said in *"holds no cluster"*) say "no cluster in $data_dir"; exit 0 ;; esac
    printf '%s\n' "$said" >&2
    exit 1
fi
say "gone"
