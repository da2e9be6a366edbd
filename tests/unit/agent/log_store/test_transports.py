"""Goal: a batch counts as delivered only if its receiver has said so. Method: the connections are stand-ins."""

import asyncio
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.log_store import shipping_transports as transports
from knarr.agent.log_store.shipping_transports import DeliveryError, RejectedError
from knarr.logs.settings import LogEndpoint

from tests.support.jumping_clock import on_jumping_clock


class Connection:
    """It responds to each write, with None by closing."""

    def __init__(self, response):
        self._response = response
        self.reader = asyncio.StreamReader()
        self.transport = self
        self.is_closed = False

    def write(self, _body):
        self.reader.feed_eof() if self._response is None else self.reader.feed_data(self._response)

    def is_closing(self):
        return self.is_closed

    def abort(self):
        self.is_closed = True


def forward_to(monkeypatch, response):
    async def connect(_host, port, ssl):
        assert port == 24224
        connections.append(Connection(response))
        return connections[-1].reader, connections[-1]

    connections = []
    monkeypatch.setattr(asyncio, "open_connection", connect)
    return transports.ForwardTransport(LogEndpoint("forward://127.0.0.1")), connections


@on_jumping_clock
async def test_a_connection_is_used_until_it_is_closed(monkeypatch):
    transport, connections = forward_to(monkeypatch, b"\x81\xa3ack\xa8an-HELO")
    for close in (lambda: None, lambda: connections[0].reader.feed_eof(), lambda: connections[1].abort(), lambda: None):
        assert await transport.send(b"batch", "an-HELO") == 0
        close()
    assert [each.is_closed for each in connections] == [True, True, False]


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"\x92\xa4HELO", "shared key"),
        (None, "without an acknowledgement"),
        (bytes(5000), "does not speak"),
        (b"other", "in time"),
    ],
    ids=range(4),
)
@on_jumping_clock
async def test_anything_but_the_acknowledgement_is_a_failure(monkeypatch, response, error):
    with pytest.raises(DeliveryError, match=error):
        await forward_to(monkeypatch, response)[0].send(b"batch", "the-id")


@pytest.mark.parametrize(
    ("status", "error"), [(200, None), (302, DeliveryError), (400, RejectedError), (429, DeliveryError)]
)
@on_jumping_clock
async def test_only_a_response_about_the_content_rejects_a_batch(monkeypatch, status, error):
    @asynccontextmanager
    async def post(_url, **_):
        content = asyncio.StreamReader()
        content.feed_data(b"\x0a\x02\x08\x03")  # a partial success, with three rejected lines
        content.feed_eof()
        yield Fake(status=status, headers={"retry-after": "7"}, content=Fake(readany=lambda: content.read(1)))

    async def close():
        sessions.append("closed")

    def open_session(*_):
        sessions.append("opened")
        return Fake(post=post, close=close)

    sessions = []
    monkeypatch.setattr(transports, "open_session", open_session)
    transport = transports.OtlpTransport(LogEndpoint("http://127.0.0.1"), "http://127.0.0.1")
    for _ in range(2):
        with pytest.raises(error) if error else nullcontext() as failure:
            assert await transport.send(b"batch", "id") == 3
        assert not error or (type(failure.value), failure.value.retry_after_seconds) == (error, 7)
    for _ in range(2):
        await transport.close()
    assert sessions == ["opened", "closed"]


@pytest.mark.parametrize(
    ("header", "seconds"),
    [("9999", 300), ("soon", 0), ("Thu, 01 Jan 1970 00:01:00 GMT", 50), ("Thu, 01 Jan 1970 01:00:00 +0100", 0)],
)
def test_a_receiver_can_ask_for_a_limited_wait(header, seconds):
    assert transports.retry_after_seconds(header, now=10) == seconds
