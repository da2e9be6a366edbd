#!/bin/sh
# Rotates the key of encrypted Secrets on three masters, on both stores, with crashes, recovery and moves between the stores.
# usage: sh tests/encryption.sh
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh
no_arguments tests/encryption.sh "$@"

is_built || build_packages
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt
ETCD=$(sh tests/etcd.sh)
KUBECTL=${KUBECTL:-$(sh tests/program.sh kubectl)}
export ETCD KUBECTL
exec .venv/bin/python -m pytest tests/encryption/scenarios.py
