"""Goal: a node works next to other programs: `ip netns` commands that run later, and the rules of a Docker Engine.

Method: a mount namespace with its own /run, so that `ip netns` behaves like on a machine where it has never run, and
a network namespace with the chains that Docker creates.
"""

import os
import subprocess
import sys

from knarr.kits.system import netns
from knarr.network import docker

# `pod` mounts a namespace like a runtime does for a pod
MACHINE = """
set -eu
mount -t tmpfs none /run
pod() { mkdir -p /run/netns; touch /run/netns/$1; unshare --net mount --bind /proc/self/ns/net /run/netns/$1; }
remove() { umount -l /run/netns/$1; rm /run/netns/$1; }
agent() { "$PYTHON" -c "import sys; from knarr.agent.host import netns; $1" "$2"; }
"""
DOCKER = ("-P FORWARD DROP", "-N DOCKER-USER", "-A DOCKER-USER -j RETURN", "-I FORWARD -j DOCKER-USER")


def on_a_machine(script: str) -> subprocess.CompletedProcess[str]:
    command = ["unshare", "--mount", "sh", "-c", MACHINE + script]
    environment = os.environ | {"PYTHON": sys.executable}
    return subprocess.run(command, capture_output=True, text=True, check=False, env=environment)


def test_a_pod_can_be_removed_after_the_first_ip_netns() -> None:
    done = on_a_machine("agent 'netns.share()' ''; pod cni-1; ip netns add later; remove cni-1; ls /run/netns")
    assert (done.returncode, done.stdout) == (0, "later\n"), done.stderr


def test_what_is_stuck_is_freed_and_nothing_else() -> None:
    """`ip netns` came before an agent that knows of it."""
    done = on_a_machine("""
        pod cni-1; pod cni-2; ip netns add later
        ! remove cni-1
        agent 'netns.remove_hidden(netns.hidden_file_in(sys.argv[1]))' \
            'unlinkat /run/netns/cni-1: device or resource busy'
        ls /run/netns; ip netns exec later true; ip netns exec cni-2 true
        """)
    assert (done.returncode, done.stdout) == (0, "cni-2\nlater\n"), done.stderr
    assert "Device or resource busy" in done.stderr, "it was stuck"


def test_docker_lets_pods_through() -> None:
    def rules(*command: str) -> str:
        return subprocess.run(["iptables", *command], check=True, capture_output=True, text=True).stdout

    with netns.inside_new_namespace():
        docker.allow_pod_traffic("10.244.0.0/16")
        assert "knarr" not in rules("-S"), "without Docker nothing is touched"
        for rule in DOCKER:
            rules(*rule.split())
        before = rules("-S")
        for _ in range(2):
            docker.allow_pod_traffic("10.244.0.0/16")
        first = rules("-S", "DOCKER-USER").splitlines()[1:3]
        assert sorted(" ".join(rule.split()[2:4]) for rule in first) == ["-d 10.244.0.0/16", "-s 10.244.0.0/16"]
        assert all(rule.endswith("-j ACCEPT") for rule in first)
        docker.allow_pod_traffic("10.0.0.0/8")
        assert rules("-S").count("knarr pods") == 2, "another range takes the place of the old one"
        docker.remove()
        assert rules("-S") == before
