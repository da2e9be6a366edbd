#!/bin/sh
# Prints the etcd that the tests use; etcdctl is beside it. $ETCD, else PATH's of 3.5.13 or later, else 3.6 from tests/programs/get.sh.
# VERSION=3.5.N: this version, from tests/programs/get.sh.
set -eu
cd "$(dirname "$0")/../.."

if [ -n "${ETCD:-}" ] && [ -z "${VERSION:-}" ]; then echo "$ETCD"; exit 0; fi
own=$(command -v etcd || true)
if [ -z "${VERSION:-}" ] && [ -n "$own" ] && [ -x "$(dirname "$own")/etcdctl" ]; then
    found=$("$own" --version | sed -n 's/^etcd Version: //p')
    if [ "$(printf '3.5.13\n%s\n' "$found" | sort -V | head -n1)" = 3.5.13 ]; then echo "$own"; exit 0; fi
fi

sh tests/programs/get.sh etcdctl "${VERSION:-}" >/dev/null
sh tests/programs/get.sh etcd "${VERSION:-}"
