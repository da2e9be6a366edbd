#!/bin/sh
# The release gate: runs the tests that a release must pass, and writes one table of results. Needs root.
# usage: sh tests/gate.sh [--status] [--after-fix] [PART ...]      --help lists the parts
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh

need_python "$PWD/.cache/python" # not that of .venv, which the first part builds
exec "$PYTHON" -m tools.gate "$@"
