"""Goal: the responses of handlers reach the core's call, whether complete, in pieces or as an upgrade. If a client
disconnects, its log stream ends. Method: a Python object that records the calls and is used from another thread,
like by the core."""

import asyncio
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest
from knarr.agent.server import dispatch, shares
from knarr.agent.server.access import Access
from knarr.agent.server.dispatch import Bridge
from knarr.agent.server.handlers import Response, StreamResponse, Upgrade


class Call:
    def __init__(self, path: str, leave_after: int = 1 << 30, group: str = "system:masters") -> None:
        user = SimpleNamespace(name="u", groups=[group])
        query = [("a", "1"), ("a", "2")]
        self.request = SimpleNamespace(method="GET", path=path, query=query, user=user, headers={}, body=b"")
        self.log: list[Any] = []
        self.ended = threading.Event()
        self._left = leave_after
        self._slow = True

    @property
    def closed(self) -> bool:
        return self._left <= 0

    def leave(self) -> None:
        self._left = 0

    def respond(self, code: int, content_type: str, body: bytes) -> None:
        self.log.append((code, body))
        self.ended.set()

    def proxy(self, url: str) -> None:
        self.log.append(url)
        self.ended.set()

    def begin(self, code: int, content_type: str) -> None:
        self.log.append(code)

    def try_write(self, data: bytes) -> bool | None:
        self._slow = not self._slow
        if not self._slow:
            return None
        self.log.append(data)
        self._left -= 1
        return True

    def end(self) -> None:
        self.ended.set()


class FakeHandlers:
    def __init__(self) -> None:
        self.closed = False

    async def handle(
        self, method: str, path: str, query: dict[str, list[str]], body: bytes
    ) -> Response | StreamResponse | Upgrade:
        if path.endswith("/whole"):
            return Response(201, "text/plain", repr(query).encode())
        if path.endswith("/upgrade"):
            return Upgrade("http://x")
        return StreamResponse("text/plain", self._pieces())

    async def _pieces(self) -> AsyncIterator[bytes]:
        try:
            for n in range(1000):
                yield b"%d" % n
                if n == 2:
                    await asyncio.sleep(0.01)
        finally:
            self.closed = True


class FakeClient:
    """Nobody may do anything."""

    async def create(self, resource: Any, body: Any) -> dict[str, Any]:
        return {"status": {"allowed": False}}


async def carried(call: Call) -> FakeHandlers:
    handlers = FakeHandlers()
    bridge = Bridge(handlers, Access(FakeClient(), "n"))  # type: ignore[arg-type]
    threading.Thread(target=bridge.call, args=(call,)).start()
    assert await asyncio.to_thread(call.ended.wait, 5)
    await bridge.close()
    return handlers


async def test_answers_are_carried_over() -> None:
    call = Call("/whole")
    await carried(call)
    assert call.log == [(201, b"{'a': ['1', '2']}")]
    call = Call("/upgrade")
    await carried(call)
    assert call.log == ["http://x"]
    call = Call("/whole", group="system:nodes")
    await carried(call)
    assert [code for code, _ in call.log] == [403], "what is refused does not reach the handlers"


async def test_a_client_that_leaves_ends_its_stream_and_a_slow_one_misses_nothing() -> None:
    call = Call("/logs", leave_after=4)
    await carried(call)
    assert call.log == [200, b"0", b"1", b"2", b"3"]


async def test_clients_that_do_not_read_hold_no_thread() -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    bridge, stalled = Bridge(FakeHandlers(), Access(FakeClient(), "n")), asyncio.Event()  # type: ignore[arg-type]
    call = Call("/logs")
    call.try_write = lambda _: stalled.set()  # type: ignore[method-assign]
    bridge.call(call)
    await stalled.wait()
    assert await asyncio.to_thread(call.ended.is_set) is False
    await bridge.close()


async def test_a_namespace_has_a_share_of_the_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("NAMESPACE_STREAMS_MAX", 3), ("STREAMS_MAX", 5), ("NAMESPACE_STREAMS_MIN", 1)):
        monkeypatch.setattr(shares, name, value)
    bridge, calls = Bridge(FakeHandlers(), Access(FakeClient(), "n")), []  # type: ignore[arg-type]

    async def admitted(path: str) -> int:
        """Of five requests."""
        for _ in range(5):
            calls.append(call := Call(path))
            bridge.call(call)
            await asyncio.to_thread(call.ended.wait)
        return sum(call.log[0][0] != 429 for call in calls[-5:])

    assert await admitted("/containerLogs/a/whole") == 5
    assert [await admitted(f"/exec/{namespace}/upgrade") for namespace in "abc"] == [3, 2, 1]
    assert await admitted("/containerLogs/a/whole") == 0
    for call in calls:
        call.leave()
    assert await admitted("/portForward/a/upgrade") == 3
    await bridge.close()


async def test_work_ends_when_its_client_has_left(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatch, "CLIENT_CHECK_SECONDS", 0.001)
    call, work = Call("/slow"), asyncio.get_running_loop().create_future()
    handlers = SimpleNamespace(handle=lambda *_, **_options: call.leave() or work)
    bridge = Bridge(handlers, Access(FakeClient(), "n"))  # type: ignore[arg-type]
    bridge.call(call)
    await asyncio.wait((work,))
    assert work.cancelled() and call.log == []
    await bridge.close()


def test_a_request_works_for_the_namespace_that_it_reads() -> None:
    query = [("namespace", "b")]
    assert [shares.tenant_of(path, query) for path in ("/exec/a/p/c", "/logSearch", "/metrics")] == ["a", "b", ""]
