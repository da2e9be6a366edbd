#!/bin/sh
# Rotates the key of encrypted Secrets on three masters, on both stores, with crashes, recovery and moves between the stores.
# usage: sh tests/manual.sh encryption
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh
no_arguments tests/manual/encryption/run.sh "$@"

is_built || build_packages
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt
ETCD=$(sh tests/programs/etcd.sh)
KUBECTL=${KUBECTL:-$(sh tests/programs/get.sh kubectl)}
export ETCD KUBECTL
exec .venv/bin/python -m pytest tests/manual/encryption/test_rotation.py
