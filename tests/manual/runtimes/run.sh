#!/bin/sh
# Runs the tests of the agent and of Compose on containerd 2, and on a Docker with the containerd image store and buildx.
# Needs root on Debian.
# usage: sh tests/manual.sh runtimes [PYTEST_ARGUMENT ...]      for example -k pull
# Both come from Debian sid and are unpacked into .cache/runtimes, not installed. Delete it to get newer ones.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh
. tests/manual/runtimes/fetch.sh

case ${1:-} in -h | --help) show_help tests/manual/runtimes/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "these tests need root" "run it as root"
node_packages
docker_packages
install_packages crun=crun
use_python
get_programs docker-compose
plugins=$runtimes/usr/libexec/docker/cli-plugins
[ -d "$plugins" ] || fetch_runtimes

# runc and the CNI plugins stay the machine's: sid's runc needs sid's C library.
PATH=$runtimes/usr/bin:$runtimes/usr/sbin:$PATH
DOCKERD_CONFIG='{"features": {"containerd-snapshotter": true}}'
DOCKER_CONFIG=$runtimes/client
mkdir -p "$DOCKER_CONFIG"
ln -sfn "$plugins" "$DOCKER_CONFIG/cli-plugins"
use_kubectl
export PATH DOCKERD_CONFIG DOCKER_CONFIG
for program in containerd dockerd; do
    $program --version || fail "sid's $program does not run on this system" "use a newer Debian release"
done
exec python -m pytest -m '' tests/manual/runtimes tests/cluster/agent tests/cluster/examples/test_compose*.py \
    tests/cluster/hosts/test_mixed_hosts.py tests/cluster/supervision/test_lifecycle_cri.py "$@"
