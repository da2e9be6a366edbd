#!/bin/sh
# Prints the kubectl that the tests use: $KUBECTL, else 1.34 from tests/programs/get.sh.
set -eu
cd "$(dirname "$0")/../.."

if [ -n "${KUBECTL:-}" ]; then echo "$KUBECTL"; else sh tests/programs/get.sh kubectl; fi
