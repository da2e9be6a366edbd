"""Goal: no stream blocks another, and each connection is closed, whichever side leaves. Method: fake peers in skipping
time."""

import asyncio
from asyncio import sleep
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime.docker import engine, streams

from tests.support.jumping_clock import elapsed, on_jumping_clock

FLOOD = [b"x"] * (3 * streams.BUFFERED_BLOCKS_MAX)


def writer():
    return Mock(drain=AsyncMock())


def reader(data=None):
    """Without data, it stays open."""
    made = asyncio.StreamReader()
    if data is not None:
        made.feed_data(data)
        made.feed_eof()
    return made


class Client:
    """Passes frames to a session, without SPDY's encoding."""

    def __init__(self):
        self._reader = reader()
        self.session = streams.Session(self._reader, writer())
        self.spdy = self.session.spdy = Mock()
        self.reading = asyncio.create_task(self.session.run())

    async def send(self, *frames):
        self.spdy.receive.return_value = frames
        self._reader.feed_data(b"-")
        await sleep(1)

    async def open(self, *kinds):
        headers = ({"streamtype": kind, "requestid": "0", "port": "80"} for kind in kinds)
        await self.send(*(("open", number, each, b"") for number, each in enumerate(headers)))

    async def write(self, number, blocks):
        await self.send(*(("data", number, {}, block) for block in blocks))

    def leave(self):
        self._reader.feed_eof()


@on_jumping_clock
async def test_a_server_gets_the_last_data_of_a_client_that_has_left():
    async def connect(_port):
        await sleep(5)
        return from_server, to_server

    client = Client()
    from_server, to_server = reader(), writer()
    forwarding = asyncio.create_task(streams.forward_ports(client.session, connect))
    await client.open("data", "error", "data")  # The first has no stream for errors, and is ignored.
    await client.write(2, [b"a", b"b"])
    await client.write(9, [b"of an unknown stream"])
    client.leave()
    await sleep(5)
    assert [call.args[0] for call in to_server.write.call_args_list] == [b"a", b"b"] and to_server.write_eof.called
    assert client.spdy.accept.call_count == 3 and to_server.drain.called
    from_server.feed_eof()
    await forwarding
    assert to_server.close.called


@pytest.mark.parametrize("fault", ["refused", "broken pipe", "reset by the client"])
@on_jumping_clock
async def test_a_forwarded_connection_that_fails_does_not_block_its_session(fault):
    async def connect(_port):
        await sleep(5)
        if fault == "refused":
            raise ConnectionRefusedError
        return from_server, to_server

    client = Client()
    from_server, to_server = reader(), writer()
    if fault == "broken pipe":
        to_server.drain.side_effect = BrokenPipeError
    elif fault == "reset by the client":
        client.spdy.data.return_value = False
        from_server.feed_data(b"response")
    forwarding = asyncio.create_task(streams.forward_ports(client.session, connect))
    await client.open("error", "data")
    await client.write(1, FLOOD)
    client.leave()
    await client.reading
    assert to_server.close.called == (fault == "reset by the client")
    forwarding.cancel()
    await sleep(1)
    assert to_server.close.called == (fault != "refused")


@on_jumping_clock
async def test_a_command_that_reads_no_input_does_not_block_its_session():
    client = Client()
    output, to_process = reader(), writer()
    to_process.drain.side_effect = BrokenPipeError
    process = streams.Process(engine.Connection(output, to_process), AsyncMock(), AsyncMock(return_value=0))
    wanted = {"error", "stdin", "resize"}
    running = asyncio.create_task(streams.run_command(wanted, True, AsyncMock(return_value=process), client.session))
    await client.open("error", "stdin", "resize")
    await client.write(1, FLOOD)
    await client.write(2, [b'{"Width": 1, "Height": 2}'])
    output.feed_eof()
    await running
    await client.write(2, [b'{"Width": 3, "Height": 4}'])
    process.resize.assert_awaited_once_with(1, 2)
    assert to_process.close.called


@on_jumping_clock
async def test_no_command_starts_for_a_client_that_leaves_early():
    client = Client()
    await client.open("error")
    client.leave()
    await streams.run_command({"error", "stdout"}, False, start := AsyncMock(), client.session)
    assert not start.called


@pytest.mark.parametrize(
    ("response", "message", "seconds"),
    [
        (None, "did not answer", 120),
        (b"HTTP/1", "closed the connection", 0),
        (b"HTTP/1.1 500 X\r\n\r\n", "status 500", 0),
    ],
)
@on_jumping_clock
async def test_a_failed_upgrade_closes_its_connection(monkeypatch, response, message, seconds):
    to_docker = writer()
    monkeypatch.setattr(asyncio, "open_unix_connection", AsyncMock(return_value=(reader(response), to_docker)))
    with pytest.raises(RuntimeCallError, match=message):
        await engine.Engine("unix:///unused").hijack("/version")
    assert to_docker.close.called and elapsed() == seconds
