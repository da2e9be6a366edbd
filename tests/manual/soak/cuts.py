"""Clients that leave at a random step of a stream's set-up, with or without saying so."""

import socket
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack

from tests.manual.soak.chores import NUMBERS_COUNT, PORT
from tests.manual.soak.site import Site, Task, path_of

CUTS_PER_STREAM = 4
PAUSES_SECONDS = (0, 0, 0, 0.002, 0.02, 0.3)
STEPS = ("connected", "encrypted", "half sent", "sent", "accepted", "flowing")
STEP_WEIGHTS = (1, 1, 1, 4, 4, 4)
UPGRADE = (
    "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: v4.channel.k8s.io\r\n"
)
# A runtime lets a command run on when its client has left, so this one ends by itself.
COMMAND = "&".join(f"command={word}" for word in ("timeout", 60, "seq", NUMBERS_COUNT))
WEBSOCKETS = {
    "exec": f"pods/printer/exec?stdout=true&stderr=true&{COMMAND}",
    "attach": "pods/printer/attach?stdout=true&stderr=true",
    "port-forward": f"pods/printer/portforward?ports={PORT}",
}
STREAMS = WEBSOCKETS | {
    "logs": "pods/printer/log?follow=true&tailLines=2000",
    "watch": "pods?watch=true",
    "proxy": f"services/printer:{PORT}/proxy/numbers",
}


def data_frame(data: bytes) -> bytes:
    """A short WebSocket message on channel 0, with a mask of zeros."""
    return bytes([0x82, 0x80 | len(data) + 1, 0, 0, 0, 0, 0]) + data


def set_up(site: Site, home: str, stream: str) -> Iterator[socket.socket]:
    """Yields the connection after each of STEPS."""
    address = site.master.address
    upgrade = UPGRADE if stream in WEBSOCKETS else ""
    request = f"GET {path_of(home, STREAMS[stream])} HTTP/1.1\r\nHost: {address}\r\n{upgrade}\r\n".encode()
    with ExitStack() as stack:
        link = stack.enter_context(socket.create_connection((address, site.master.port), site.options.deadline_seconds))
        yield link
        link = stack.enter_context(site.tls.wrap_socket(link, server_hostname=address))
        yield link
        link.sendall(request[:40])
        yield link
        link.sendall(request[40:])
        yield link
        status = link.recv(len("HTTP/1.1 200"))
        assert status.endswith(b"101" if upgrade else b"200"), f"{stream} was refused: {status + link.recv(1000)!r}"
        yield link
        if stream == "port-forward":
            link.sendall(data_frame(b"GET /numbers HTTP/1.0\r\n\r\n"))
        received = 0
        while received < 1000:
            data = link.recv(4096)
            assert data, f"{stream} ended after {received} bytes"
            received += len(data)
        yield link


def cut_streams(task: Task) -> None:
    for stream in task.random.sample(list(STREAMS) * CUTS_PER_STREAM, len(STREAMS) * CUTS_PER_STREAM):
        [last_step] = task.random.choices(STEPS, STEP_WEIGHTS)
        steps = set_up(task.site, task.home, stream)
        link = next(link for step, link in zip(STEPS, steps, strict=True) if step == last_step)
        time.sleep(task.random.choice(PAUSES_SECONDS))
        if task.random.random() < 0.5:
            link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # Closing then resets it.
        steps.close()
