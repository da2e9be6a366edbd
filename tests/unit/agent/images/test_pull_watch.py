"""Goal: only a pull without progress is ended. Method: scripted progress, and real sockets for the kernel's part."""

import asyncio
import os
import select
import socket
from itertools import count

import pytest
from knarr.agent.host import tcp_connections
from knarr.agent.runtime import RuntimeCallError, pull_watch
from knarr.agent.runtime.pull_watch import Progress, PullStalled, watch_pull

SILENT, ACTIVE = 1000.0, -1.0


def busy(_):
    raise RuntimeCallError("no response")


@pytest.mark.parametrize(
    ("progress", "connections", "is_ended"),
    [
        pytest.param(lambda _: Progress(), [SILENT], True, id="stalled"),
        pytest.param(lambda _: Progress(), [], True, id="stalled without a connection"),
        pytest.param(lambda poll: Progress(others=poll), [SILENT, ACTIVE], True, id="stalled beside a fast pull"),
        pytest.param(lambda _: Progress(is_unpacking=None), [SILENT], True, id="stalled in an unknown runtime"),
        pytest.param(lambda poll: Progress(own=poll // 5), [SILENT], False, id="slow"),
        pytest.param(lambda _: Progress(), [ACTIVE], False, id="trickling"),
        pytest.param(lambda poll: Progress(others=poll), [ACTIVE, ACTIVE], False, id="trickling beside a fast pull"),
        pytest.param(lambda _: Progress(), [ACTIVE, SILENT], False, id="trickling beside a stalled pull"),
        pytest.param(lambda _: Progress(is_unpacking=True), [SILENT], False, id="unpacking"),
        pytest.param(lambda _: Progress(is_unpacking=None), [], False, id="perhaps unpacking"),
        pytest.param(busy, [SILENT], False, id="busy runtime"),
    ],
)
async def test_only_a_stalled_pull_is_ended(progress, connections, is_ended, monkeypatch):
    monkeypatch.setattr(pull_watch, "POLL_SECONDS", 0)
    monkeypatch.setattr(pull_watch, "_silent_seconds", lambda _: connections)
    polls, done = count(), asyncio.Event()

    async def read_progress():
        if (poll := next(polls)) == 3 * pull_watch.STALL_POLLS:
            done.set()
        return progress(poll)

    [result] = await asyncio.gather(watch_pull(done.wait(), read_progress, ""), return_exceptions=True)
    assert isinstance(result, PullStalled) if is_ended else result is True


async def test_the_kernel_tells_how_long_an_outgoing_connection_has_been_silent():
    before = len(tcp_connections.silent_seconds(os.getpid()))
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as served,
    ):
        await asyncio.sleep(0.1)
        silent = tcp_connections.silent_seconds(os.getpid())
        assert len(silent) <= before + 1 and max(silent) >= 0.05
        served.send(b"unread")
        select.select([client], [], [])
        await asyncio.sleep(0.02)
        assert 0 in tcp_connections.silent_seconds(os.getpid())
