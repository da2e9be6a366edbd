#!/bin/sh
# Runs CSI drivers of Kubernetes and cert-manager as pods, and kills the agent and the driver at each step. Needs root.
# usage: sh tests/manual.sh csi [ARGUMENT OF PYTEST ...]
# It runs twice: with private mounts, and with shared ones as under systemd. PROPAGATION=private or shared runs one.
# The cluster has the default directories, but in a mount namespace of its own, so the host's are not touched.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh
case ${1:-} in -h | --help) show_help tests/manual/csi/run.sh ;; esac

[ "$(id -u)" = 0 ] || fail "this test needs root" "run it as root"
is_built || build_packages
node_packages
install_packages sysctl=procps mkfs.ext4=e2fsprogs losetup=mount
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt
KUBECTL=$(sh tests/programs/kubectl.sh)
export KUBECTL
for name in csi-mock csi-lib csi-node-driver-registrar; do sh tests/programs/get.sh $name >/dev/null; done
for propagation in ${PROPAGATION:-private shared}; do
    unshare --mount --net sh tests/manual/csi/isolate.sh "$propagation" .venv/bin/python -m pytest -x tests/manual/csi/test_drivers.py "$@"
done
