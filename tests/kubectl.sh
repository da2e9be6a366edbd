#!/bin/sh
# Prints the kubectl that the tests use: $KUBECTL, else kubectl.1.33 or the newest kubectl.1.NN (NN >= 31) beside PATH's kubectl
# with links resolved, else PATH's own where it is 1.31 or later, else 1.33 from tests/program.sh.
set -eu
cd "$(dirname "$0")/.."

minor() { "$1" version --client -o json 2>/dev/null | sed -n 's/.*"minor": *"\([0-9]*\).*/\1/p' | head -n1; }

if [ -n "${KUBECTL:-}" ]; then echo "$KUBECTL"; exit 0; fi
own=$(command -v kubectl || true)
if [ -n "$own" ]; then
    folder=$(dirname "$(readlink -f "$own")")
    if [ -x "$folder/kubectl.1.33" ]; then echo "$folder/kubectl.1.33"; exit 0; fi
    newest=$(ls "$folder" | sed -n 's/^kubectl\.1\.\([0-9]*\)$/\1/p' | sort -n | tail -n1)
    if [ "${newest:-0}" -ge 31 ]; then echo "$folder/kubectl.1.$newest"; exit 0; fi
    found=$(minor "$own")
    if [ "${found:-0}" -ge 31 ]; then echo "$own"; exit 0; fi
fi

sh tests/program.sh kubectl 1.33.6
