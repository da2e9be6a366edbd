#!/bin/sh
# Runs the agent's tests on containerd 2 and on a Docker with the containerd image store. Needs root on Debian.
# usage: sh tests/manual.sh runtimes [PYTEST_ARGUMENT ...]      for example -k pull
# Both come from Debian sid and are unpacked into .cache/runtimes, not installed. Delete it to get newer ones.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

runtimes=$PWD/.cache/runtimes

# apt-get with its own sources, lists and cache, so that the machine never sees sid
private_apt() {
    apt-get -qq -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists" \
        -o Dir::Cache="$PWD" -o Acquire::Languages=none -o APT::Sandbox::User=root "$@"
}

fetch_runtimes() (
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n1)
    [ -n "$mirror" ] || fail "apt knows no Debian mirror" "run this on Debian, after apt-get update"
    say "downloading containerd and Docker from Debian sid"
    rm -rf "$runtimes.new"
    mkdir -p "$runtimes.new/lists/partial"
    cd "$runtimes.new"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >sources.list
    private_apt update
    private_apt download containerd docker.io docker-cli
    for package in *.deb; do dpkg -x "$package" root; done
    mv root "$runtimes"
    rm -rf "$runtimes.new"
)

case ${1:-} in -h | --help) show_help tests/manual/runtimes/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "these tests need root" "run it as root"
node_packages
docker_packages
use_python
[ -d "$runtimes" ] || fetch_runtimes

# runc and the CNI plugins stay the machine's: sid's runc needs sid's C library.
PATH=$runtimes/usr/bin:$runtimes/usr/sbin:$PATH
DOCKERD_CONFIG='{"features": {"containerd-snapshotter": true}}'
use_kubectl
export PATH DOCKERD_CONFIG
for program in containerd dockerd; do
    $program --version || fail "sid's $program does not run on this system" "use a newer Debian release"
done
exec python -m pytest tests/cluster/agent tests/cluster/test_containerd.py \
    tests/cluster/test_images.py tests/cluster/test_mixed_hosts.py tests/cluster/test_lifecycle_cri.py "$@"
