"""Goal: many clients cannot lock out others, or use up the files that the store needs. A process usually inherits a
soft limit of 1,024 open files, which exists only for programs that use select(2). Method: a server is started with a
low limit, and gets more connections than that; another client must still be served."""

import contextlib
import resource
import socket
from pathlib import Path

from tests.chaos.server import MAPS, Server

FILES, CROWD = 200, 400


def test_a_crowd_of_connections_keeps_nobody_out(tmp_path: Path) -> None:
    server = Server(tmp_path, "127.0.0.27")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    server.start("prlimit", f"--nofile={FILES}:")
    try:
        with contextlib.ExitStack() as crowd:
            for _ in range(CROWD):
                crowd.enter_context(socket.create_connection((server.address, server.port)))
            body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
            code, answer = server.request(server.connect(), "POST", MAPS, body)
            assert code == 201, answer
    finally:
        server.stop()
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_anonymous_connections_cannot_use_up_the_files(tmp_path: Path) -> None:
    """Here the server cannot raise its limit. Half of the crowd stops in the middle of its headers."""
    server = Server(tmp_path, "127.0.0.27")
    server.start()
    try:
        assert server.process is not None
        resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE, (FILES, FILES))
        earlier = server.connect(timeout=30)
        assert server.request(earlier, "GET", MAPS)[0] == 200
        with contextlib.closing(earlier), contextlib.ExitStack() as crowd:
            for _ in range(CROWD // 2):
                slow = crowd.enter_context(contextlib.closing(server.connect(timeout=30)))
                slow.send(b"GET /livez HTTP/1.1\r\nHost:")
                crowd.enter_context(socket.create_connection((server.address, server.port), timeout=30))
            later = crowd.enter_context(contextlib.closing(server.connect(timeout=30)))
            for connection in (later, earlier):
                assert server.request(connection, "GET", MAPS)[0] == 200
        assert "accept failed" not in server.log.read_text()
    finally:
        server.stop()
