#!/bin/sh
# Breaks things in a running cluster, and checks what `knarr why` says about them. Needs root.
# usage: sh tests/manual.sh why kubernetes|knarr [PYTEST-ARGUMENT ...]
#   kubernetes    a real kube-apiserver, controller-manager, scheduler and kubelet
#   knarr         knarr; the suite has only those of tests/cluster/diagnosis/test_broken.py
# With -s, it prints each diagnosis.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in
-h | --help) show_help tests/manual/why/run.sh ;;
kubernetes | knarr) ;;
*) usage_error tests/manual/why/run.sh "expected kubernetes or knarr" ;;
esac
[ "$(id -u)" = 0 ] || fail "containers need root" "sudo sh tests/manual.sh why $1"
exec .venv/bin/python -m tests.manual.why.run "$@"
