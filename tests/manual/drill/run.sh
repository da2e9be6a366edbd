#!/bin/sh
# Causes random accidents on three masters and two nodes, follows knarr's hints, and checks that no data is lost.
# usage: sh tests/manual.sh drill [--seed N] [--sequences N] [--steps N] [--jobs N] [--runtime cri|hollow]
#                          [--only ACCIDENT,...] [--knarr PROGRAM] [--fault NAME]
# Needs root. docs/drill.md explains the options.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/drill/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "network namespaces need root" "run as root"
build_packages
node_packages
build

exec .venv/bin/python -m tests.chaos.drill "$@"
