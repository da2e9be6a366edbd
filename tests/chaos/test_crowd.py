"""Goal: many clients cannot lock out others, or use up the files that the store needs. A process usually inherits a
soft limit of 1,024 open files, which exists only for programs that use select(2). Method: a server is started with a
low limit, and gets more connections than that; another client must still be served."""

from __future__ import annotations

import contextlib
import resource
import socket
from pathlib import Path

from server import MAPS, Server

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
