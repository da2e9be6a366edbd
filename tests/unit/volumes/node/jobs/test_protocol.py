"""Goal: a job's progress, result, errors and channels reach the master, and a job ends when its master is gone.
Method: joins the master's `Agent` and the node's `VolumeJobs` by a small server on loopback, without TLS."""

import asyncio
import json
from contextlib import aclosing, suppress
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from knarr.cluster.refusal import Refusal
from knarr.volumes.disk.local_volumes import VolumeUnavailable
from knarr.volumes.master import agents
from knarr.volumes.node.jobs import jobs
from knarr.volumes.node.jobs.job import Job, JobError

from tests.support.jumping_clock import elapsed, on_jumping_clock, running


@pytest.fixture
def service():
    return jobs.VolumeJobs(SimpleNamespace(name="a"))


@pytest.fixture
async def node(service, monkeypatch):
    """`canned` replaces the next response."""

    async def respond(reader, writer):
        head = (await reader.readuntil(b"\r\n\r\n")).decode().split()
        name = head[1].rpartition("/")[2]
        if node.canned is not None:
            await reader.readexactly(int(head[-1]))
            writer.write(node.canned)
        elif head[0] == "GET":
            url = urlsplit(service.channel_url(name))
            inner = agents.Channel(*await asyncio.open_connection("127.0.0.1", url.port))
            inner.writer.write(f"GET {url.path} HTTP/1.1\r\n\r\n".encode())
            await agents.join_channels(agents.Channel(reader, writer), inner)
        else:
            async with aclosing(service.start(name, await reader.readexactly(int(head[-1])))) as lines:
                writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
                async for line in lines:
                    writer.write(line)

    async def serve(reader, writer):
        with suppress(asyncio.CancelledError):
            await respond(reader, writer)
        writer.close()

    monkeypatch.setattr(agents, "client_context", lambda **_: SimpleNamespace(load_cert_chain=lambda *_: None))
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        monkeypatch.setattr(agents, "agent_address", lambda _: server.sockets[0].getsockname())
        agent = agents.Agent(SimpleNamespace(paths=SimpleNamespace(pki=Path())), {"metadata": {"name": "a"}})
        agent._tls = None
        node = SimpleNamespace(agent=agent, canned=None)
        yield node


async def test_a_local_program_reaches_the_master_through_its_gate(node, monkeypatch):
    seen = []

    async def gate(piece):
        seen.append(piece)

    async def job_with_program(_node, job):
        job.report("first")
        job.report("skipped, because the first was not yet sent")
        async with job.local_port("repository", gate) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"?")
            writer.write_eof()
            answer = await reader.read()
            writer.close()
        return {"answer": answer.decode(), "bytes": job.received_bytes, "tasks": len(job._channel_urls)}

    async def on_channel(key, channel):
        channel.writer.write(key.encode() + await channel.reader.readexactly(1))

    async def join(first, second):
        async def copy(reader, writer):
            while piece := await reader.read(4096):
                writer.write(piece)
            writer.write_eof()

        await asyncio.gather(copy(first.reader, second.writer), copy(second.reader, first.writer))
        second.writer.close()

    monkeypatch.setattr(agents, "join_channels", join)  # This one passes a half-closed connection on.
    monkeypatch.setitem(jobs.JOBS, "backup", job_with_program)
    assert await node.agent.back_up({}, seen.append, on_channel) == {"answer": "repository?", "bytes": 11, "tasks": 0}
    assert seen == ["first", b"?"]


@pytest.mark.parametrize("handler", ["drains", "is cancelled", "fails"])
async def test_the_channel_of_a_sender_is_served_to_its_end(node, monkeypatch, handler):
    has_begun = asyncio.Event()
    has_ended = asyncio.Event()
    received = []

    async def sender(_node, job):
        with await job.open_channel("receiver") as channel:
            channel.send(b"last bytes")
            await has_begun.wait()
        return {}

    async def on_channel(_key, channel):
        if handler == "fails":
            raise Refusal("the disk is full")
        has_begun.set()
        await has_ended.wait()
        received.append(await channel.reader.read())

    async def read_message(reader, read=node.agent._read_message):
        if "result" in (message := await read(reader)):
            has_ended.set()
        return message

    monkeypatch.setattr(node.agent, "_read_message", read_message)
    monkeypatch.setitem(jobs.JOBS, "send" if handler == "drains" else "receive", sender)
    call = node.agent.send({}, on_channel) if handler == "drains" else node.agent.receive({}, len, on_channel)
    (outcome,) = await asyncio.gather(call, return_exceptions=True)
    has_begun.set()
    assert received == ([b"last bytes"] if handler == "drains" else [])
    assert str(outcome) == ("the disk is full" if handler == "fails" else "None")


@pytest.mark.parametrize(
    ("error", "message", "hint"),
    [
        (JobError("a\x1b[2Jb", "fix it"), "a [2Jb", "fix it"),
        (JobError("a" * 300 + "b" * 300), "a" * 250 + " ... " + "b" * 250, ""),
        (OSError("read-only"), "on node a: read-only", ""),
        (VolumeUnavailable("v", "not mounted", "mount it"), 'on node a: local volume "v": not mounted', "mount it"),
        (KeyError("x"), "on node a: KeyError('x')", "see the agent's log"),
    ],
    ids=range(5),
)
async def test_an_error_arrives_as_a_refusal_that_is_safe_to_print(node, monkeypatch, error, message, hint):
    async def fail(*_):
        raise error

    monkeypatch.setitem(jobs.JOBS, "hold", fail)
    with pytest.raises(Refusal) as refusal:
        await node.agent.hold({})
    assert (refusal.value.message, refusal.value.hint) == (message, hint)


@pytest.mark.parametrize(
    ("response", "kind", "text"),
    [
        (b"HTTP/1.0 403 -\r\n\r\n", Refusal, "refuses the request with status 403"),
        (b"", agents.NodeUnreachable, "the connection ended"),
        (b'HTTP/1.0 200 -\r\n\r\n{}\n{"progress":"x"}\n{"connect":"x"}\n', agents.NodeUnreachable, "connection ended"),
    ],
)
async def test_a_node_that_refuses_is_told_from_one_that_goes_away(node, response, kind, text):
    node.canned = response
    with pytest.raises(kind, match=text):
        await node.agent.users({})


async def test_a_channel_is_given_only_to_the_connection_with_its_secret():
    urls = {}
    job = Job({}, urls)
    async with running(job.open_channel("key")) as opening:
        secret = (await job.messages.get())["connect"]
        for path, answer in (("wrong", b""), (secret, b"HTTP/1.1 101")):
            reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(urls[secret]).port)
            writer.write(f"GET /{path} HTTP/1.1\r\n\r\n".encode())
            assert await reader.read(12) == answer
            writer.close()
        (await opening).close()
    assert urls == {}


@pytest.mark.parametrize(
    "body",
    [[], {"volume": ""}, {"source": "a/b"}, {"entry": ".."}, {"scratch": 1}, {"volumes": [{"name": "a\0"}]}],
)
def test_a_request_names_only_plain_directories(service, body):
    with pytest.raises(ValueError, match="names no volume"):
        service.start("hold", json.dumps(body))


def test_unknown_jobs_and_channels_are_rejected(service):
    with pytest.raises(LookupError, match="no job resize"):
        service.start("resize", b"{}")
    with pytest.raises(LookupError, match="no job waits"):
        service.channel_url("x")


@on_jumping_clock
async def test_a_long_job_ends_before_its_successor_begins_and_when_its_master_hangs_up(service, monkeypatch):
    log = []

    async def work(_node, job):
        log.append(f"begin {job.request['id']}")
        try:
            await asyncio.sleep(100)
        finally:
            await asyncio.sleep(1)
            log.append(f"end {job.request['id']}")

    async def follow(name, number, entry="x"):
        async with aclosing(service.start(name, json.dumps({"entry": entry, "id": number}))) as lines:
            return [line async for line in lines], elapsed()

    monkeypatch.setattr(jobs, "JOBS", {"fetch": work, "hold": work})
    async with running(follow("fetch", 1)) as first, running(follow("hold", 2)), running(follow("fetch", 3, "y")):
        await asyncio.sleep(6)
        async with running(follow("fetch", 4)):
            assert await first == ([b"{}\n"], 10)
            async with running(follow("fetch", 5)):
                await asyncio.sleep(2)
    assert log[3:] == ["end 1", "begin 4", "end 4", "begin 5", "end 5", "end 3", "end 2"]
