#!/bin/sh
# Prints the kube-scheduler that the tests use: $KUBE_SCHEDULER, else 1.34 from tests/program.sh.
set -eu
cd "$(dirname "$0")/.."

if [ -n "${KUBE_SCHEDULER:-}" ]; then echo "$KUBE_SCHEDULER"; else sh tests/program.sh kube-scheduler; fi
