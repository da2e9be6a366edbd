#!/bin/sh
# Measures and records the named figures of the manual, or else the missing ones. Goes on after a failure, and
# then exits with 1. Needs root, 20 GiB of memory, and an idle machine. See docs/maintainers/measuring.md.
# usage: sh bench/capacity.sh [--list] [--all | NAME ...]
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh

[ -x .venv/bin/pytest ] || fail "the benchmarks need the environment of the tests" "run \`sh tests/run.sh\` once"
install_packages mkfs.ext4=e2fsprogs
exec .venv/bin/python -m bench.harness.capacity "$@"
