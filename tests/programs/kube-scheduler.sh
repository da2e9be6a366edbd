#!/bin/sh
# Prints the kube-scheduler that the tests use: $KUBE_SCHEDULER, else 1.34 from tests/programs/get.sh.
set -eu
cd "$(dirname "$0")/../.."

if [ -n "${KUBE_SCHEDULER:-}" ]; then echo "$KUBE_SCHEDULER"; else sh tests/programs/get.sh kube-scheduler; fi
