"""Goal: every line of a real container is stored once, and found after its pod is gone. Method: the whole agent with a
small API server, on each kind of runtime; searches go through the node's handlers."""

import contextlib
import json
from unittest.mock import AsyncMock

import pytest
from knarr.agent.daemons.containerd import Containerd
from knarr.agent.node.teardown import drain_and_remove
from knarr.agent.server.handlers import StreamResponse
from knarr.logs.settings import LogSettings

from tests.cluster.agent.node import NODE, TestNode, config_for, own_containerd
from tests.support.polling import until


@pytest.fixture(params=["cri", "docker", "existing-cri"])
async def node(request, tmp_path, monkeypatch):
    monkeypatch.setattr("knarr.agent.node.log_files.ROTATE_SECONDS", 0.2)
    settings = {"logs": LogSettings(), "log_max_bytes": 64 << 10, "log_max_files": 100}
    async with contextlib.AsyncExitStack() as stack:
        runtime = request.param
        if runtime == "existing-cri":
            await stack.enter_async_context(own_containerd(tmp_path / "other"))
            runtime, settings["cri_endpoint"] = "cri", Containerd(config_for(tmp_path / "other")).endpoint
        yield await stack.enter_async_context(TestNode(tmp_path / "node", runtime, **settings))


def shell(text):
    return {"command": ["sh", "-c", text]}


async def search(node, **params):
    response = await node.agent.handlers.handle("GET", "/logSearch", {name: [text] for name, text in params.items()})
    assert isinstance(response, StreamResponse), response
    body = b"".join([chunk async for chunk in response.chunks])
    *records, end = (json.loads(line) for line in body.split(b"\n") if line)
    assert end == {"end": True}
    assert not [record for record in records if "notice" in record]
    return records


async def messages(node, **params):
    return [record["message"] for record in await search(node, **params)]


async def stop_only_agent(node):
    """Leave containerd running, as a crash does. When containerd stops, it drops the lines that it has just read."""
    if node.agent.containerd is not None:
        node.agent.containerd.stop = AsyncMock()
    await node.stop_agent()


async def until_removed(node):
    await until(lambda: not node.agent.workers and not list(node.config.logs_dir.iterdir()))


async def test_the_lines_of_a_short_pod_outlive_it(node):
    script = r"printf '10%%\r100%%\n'; head -c 100000 /dev/zero | tr '\0' x; echo; echo failed >&2; printf last"
    node.run("short", shell(script), restartPolicy="Never")
    await node.until_ended("short")
    uid = node.api.get("pods", "short")["metadata"]["uid"]
    node.api.delete("pods", "short", grace=0)
    await until_removed(node)

    records = await search(node, namespace="default", labelSelector="app=short")
    assert [each["message"] for each in records if each["stream"] == "stdout"] == ["10%\r100%", "x" * 100_000, "last"]
    (error,) = (each for each in records if each["stream"] == "stderr")
    assert error | {"time": ""} == {
        "time": "",
        "node": NODE,
        "namespace": "default",
        "pod": "short",
        "uid": uid,
        "container": "c0",
        "attempt": 0,
        "image": "knarr.dev/busybox:1",
        "labels": {"app": "short"},
        "stream": "stderr",
        "message": "failed",
    }


async def test_no_line_is_lost_or_repeated_across_rotations_and_restarts_of_the_agent(node):
    """The container counts until it is stopped, and then says how far. Its pod is deleted while no agent runs.

    It counts slowly, because on a busy machine the searches would otherwise never catch up."""
    count = "trap 'stop=1' TERM; n=0; until [ $stop ]; do seq $n $((n+99)); n=$((n+100)); sleep 0.1; done; echo $n"
    node.run("counter", shell(count))
    seen = 0
    for _ in range(3):

        async def count_more(least=seen + 2000):  # more than one file holds
            stored = len(await messages(node))
            return stored > least and stored

        seen = await until(count_more, step=0.5)
        await stop_only_agent(node)
        await node.start_agent()
    # it is missing for a moment in each rotation
    log = (await until(lambda: next(node.config.logs_dir.glob("*/c0/0.log"), None))).resolve()
    await until(lambda: list(log.parent.glob(f"{log.name}.*")))
    await stop_only_agent(node)
    node.api.delete("pods", "counter", grace=0)
    await node.start_agent()
    await until_removed(node)
    found = await messages(node, pod="counter")
    assert found == [str(number) for number in range(len(found))]
    assert len(found) > seen and len(found) % 100 == 1, "the last line is missing"


async def test_the_last_words_of_pods_are_kept_when_the_node_is_taken_down(node):
    node.run("web", shell("trap 'echo bye; exit' TERM; echo hello; while :; do sleep 0.05; done"))
    await node.until_logged("web", "hello")
    await node.stop_agent()
    await drain_and_remove(node.config)
    node.api.delete("pods", "web", grace=0)
    await node.start_agent()
    assert await messages(node) == ["hello", "bye"]
