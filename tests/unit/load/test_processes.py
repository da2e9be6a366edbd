"""Goal: `knarr load` finds only the processes of the cluster that it talks to. Method: processes with the names of a
control plane that only listen and connect, in this network namespace and in others."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from knarr.load.processes import RoleProcess, find_control_plane, listener_pid

PROGRAM = """
import socket, sys
with socket.create_server((sys.argv[1], int(sys.argv[2]))) as server:
    peers = [socket.create_connection(("127.0.0.1", int(port))) for port in sys.argv[3:]]
    print(server.getsockname()[1], flush=True)
    accepted = [server.accept() for _ in range(int(input()))]
    print(flush=True)
    sys.stdin.read()
"""
Start = Callable[..., tuple[subprocess.Popen[str], int]]


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts a listener, and returns it with its port."""
    with ExitStack() as stack:

        def started(name: str, *arguments: object, prefix: tuple[str, ...] = ()) -> tuple[subprocess.Popen[str], int]:
            command = [*prefix, "bash", "-c", 'exec -a "$0" "$@"', name, sys.executable, "-c", PROGRAM]
            pipe = subprocess.PIPE
            process = subprocess.Popen([*command, *map(str, arguments)], stdin=pipe, stdout=pipe, text=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            assert process.stdout is not None
            return process, int(process.stdout.readline())

        yield started


def accept(process: subprocess.Popen[str], count: int) -> None:
    assert process.stdin is not None and process.stdout is not None
    print(count, file=process.stdin, flush=True)
    process.stdout.readline()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a network namespace")
def test_a_listener_in_another_namespace_is_not_ours(start: Start) -> None:
    own, port = start("kube-apiserver", "127.0.0.2", 0)
    start("kube-apiserver", "", port, prefix=("unshare", "--net"))
    assert listener_pid("127.0.0.2", port) == own.pid
    assert listener_pid("127.0.0.3", port) is None


def test_the_etcd_of_another_cluster_is_left_alone(start: Start) -> None:
    start("etcd", "127.0.0.1", 0)
    etcd, etcd_port = start("etcd", "127.0.0.1", 0)
    server, port = start("kube-apiserver", "127.0.0.1", 0, etcd_port)
    accept(etcd, 1)
    assert find_control_plane([("127.0.0.1", port)]) == [
        RoleProcess("etcd", etcd.pid),
        RoleProcess("kube-apiserver", server.pid),
    ]
