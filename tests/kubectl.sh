#!/bin/sh
# Prints the kubectl that the tests use: $KUBECTL, else 1.34 from tests/program.sh.
set -eu
cd "$(dirname "$0")/.."

if [ -n "${KUBECTL:-}" ]; then echo "$KUBECTL"; else sh tests/program.sh kubectl; fi
