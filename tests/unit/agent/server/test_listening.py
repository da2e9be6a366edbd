"""Goal: a node tells which of its ports are taken, and what a container's log is called where collectors look. Method:
lines of /proc/net/tcp; a container as a value."""

import socket
from pathlib import Path

import pytest
from knarr.agent.host import kubelet_directories
from knarr.agent.node import used_ports
from knarr.agent.runtime import Container, ContainerState
from knarr.network.linux import listeners
from knarr.network.linux.listeners import Socket, parse_listeners

TCP = """  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1
   1: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 2 1
   2: 0200000A:192B 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 3 1
   3: 0200000A:0050 0300000A:9C40 01 00000000:00000000 00:00000000 00000000     0        0 4 1
   4: 00000000:9C40 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 5 1
   5: 00000000000000000000000001000000:0277 00000000000000000000000000000000:0000 0A 0:0 00:0 0     0        0 6 1
"""


@pytest.mark.parametrize("has_sock_diag", [True, False])
def test_listeners_are_found_with_and_without_sock_diag(monkeypatch: pytest.MonkeyPatch, has_sock_diag: bool) -> None:
    if not has_sock_diag:  # The kernel has no handler for this protocol, as for TCP without the module.
        monkeypatch.setattr(socket, "IPPROTO_TCP", socket.IPPROTO_EGP)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        found = listeners.listeners()
        assert Socket("127.0.0.1", "tcp", server.getsockname()[1]) in found
        assert Socket("127.0.0.1", "tcp", client.getsockname()[1]) not in found


def test_a_node_reports_the_ports_that_others_can_reach(monkeypatch: pytest.MonkeyPatch) -> None:
    now, found = 0.0, parse_listeners("tcp", TCP) | {Socket("", "udp", 51820)}
    monkeypatch.setattr(used_ports, "listeners", lambda: found)
    used = used_ports.UsedPorts([7443], lambda: now)
    expected = "TCP/22,TCP/6443,TCP/7443,TCP/10053,TCP/10249,TCP/10256,TCP/40000,UDP/53,UDP/4789,UDP/10053"
    assert used.annotation([("", "UDP", 53)]) == expected, "a new high UDP port may be a client's"
    now = used_ports.EPHEMERAL_SECONDS
    assert used.annotation([("", "UDP", 53)]) == f"{expected},UDP/51820"


def test_the_names_of_logs_and_who_may_have_a_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pod = {"metadata": {"name": "web-1", "namespace": "d", "uid": "u"}}
    name, target = kubelet_directories.log_link(pod, Container("abc", "s", "c", 2, ContainerState.RUNNING, 1))
    assert (name, target) == ("web-1_d_c-abc.log", "/var/log/pods/d_web-1_u/c/2.log")
    monkeypatch.setattr(kubelet_directories, "LINKS", tmp_path)
    kubelet_directories.sync_log_links({name: target, "old.log": "/x"})
    kubelet_directories.sync_log_links({name: target})
    assert [path.name for path in tmp_path.iterdir()] == [name] and str((tmp_path / name).readlink()) == target
    assert kubelet_directories.has_no_files(tmp_path) and kubelet_directories.has_no_files(tmp_path / "none"), (
        "a dead link is nobody's"
    )
    (tmp_path / "file").touch()
    assert not kubelet_directories.has_no_files(tmp_path)


def test_log_links_of_another_kubelet_stay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kubelet_directories, "LINKS", tmp_path)
    (tmp_path / "file").touch()
    (tmp_path / "other.log").symlink_to(tmp_path / "file")
    pod = {"metadata": {"name": "p" * 200, "namespace": "d", "uid": "u"}}
    name, target = kubelet_directories.log_link(pod, Container("a" * 64, "s", "c", 2, ContainerState.RUNNING, 1))
    kubelet_directories.sync_log_links({name: target})
    assert {path.name for path in tmp_path.iterdir()} == {"file", "other.log", name}
