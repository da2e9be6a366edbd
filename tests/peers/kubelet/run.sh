#!/bin/sh
# Runs the same pods on knarr's agent and on a real kubelet, and fails if they differ. Needs root.
# usage: sh tests/manual.sh kubelet [--only kubelet|knarr] [--record] [PATTERN ...]
#   PATTERN       the cases whose names match, such as 'resize-*'; the default is all
#   --only SIDE   run one side. knarr is then compared with the recording, which must come from this machine
#   --record      save kubelet's side in tests/peers/kubelet/recorded.json.xz, for the suite
# The results and the logs of each side are kept in .cache/kubelet.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/peers/kubelet/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "containers need root" "sudo sh tests/manual.sh kubelet"
KUBELET=${KUBELET:-$(sh tests/programs/get.sh kubelet)} exec .venv/bin/python -m tests.peers.kubelet.run "$@"
