#!/bin/sh
# Gives the same Services to knarr and to kube-proxy and CoreDNS, and fails if connections or DNS differ. Needs root.
# usage: sh tests/manual.sh services [--record]
#   --record      save Kubernetes' side in tests/peers/services/recorded.json.xz, for the suite
# The results and the logs of each side are kept in .cache/services. The first run builds CoreDNS.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/peers/services/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "network namespaces need root" "sudo sh tests/manual.sh services"
build_packages
node_packages
install_packages sysctl=procps
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt
exec .venv/bin/python -m tests.peers.services.run "$@"
