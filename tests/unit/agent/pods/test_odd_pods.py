"""Goal: no pod that the API accepts makes the agent fail. Method: a pod gets odd values, chosen by a seed, and a real
server decides which are accepted. A whole agent runs them with hollow containers. What only a real node does with them
(files, and the requests to both runtimes) is called directly."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from unittest.mock import AsyncMock

import pytest
import yaml
from knarr import Cluster
from knarr.agent.pods.env import ConfigError, Sources
from knarr.agent.pods.podspec import NodeFacts, container_spec, every_container, hosts_file, sandbox_spec
from knarr.agent.pods.probing.probe_requests import ProbeResult
from knarr.agent.runtime import Image, RuntimeCallError, cri
from knarr.agent.runtime.docker import convert
from knarr.agent.server.handlers import Response
from knarr.agent.volumes import Context, PodVolumes, Token
from knarr.apiserver.local import Local
from knarr.client.protocol import Object

from tests.cluster.agent.node import NODE, TestNode
from tests.unit.controllers.odd_values import SEEDS, odd_objects, stored

PODS, CHANGES = 10, 70
DATA = {"data": {"a": "YQ=="}}
OWN_VOLUMES = {"name", "emptyDir", "configMap", "secret", "downwardAPI", "projected"}


@pytest.fixture(scope="module")
def server() -> Iterator[Local]:
    with Cluster(controllers=()) as cluster:
        yield cluster._running()[0].local


@pytest.fixture(scope="module", params=SEEDS)
def pods(server: Local, request: pytest.FixtureRequest) -> list[Object]:
    ordinary = stored(server, yaml.safe_load(Path(__file__).with_name("ordinary_pod.yaml").read_text()))
    named = [ordinary | {"metadata": ordinary["metadata"] | {"name": f"p{n}", "uid": f"u{n}"}} for n in range(PODS)]
    changed = odd_objects(server, named, Random(request.param), CHANGES)
    return [pod | {"spec": pod["spec"] | {"nodeName": NODE}} for pod in changed]


async def test_the_agent_handles_every_pod_beside_a_good_one(
    pods: list[Object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own_caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("knarr.agent.pods.probing.hooks.http_get", AsyncMock(return_value=ProbeResult(True)))
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        node.api.put("configmaps", {"metadata": {"name": "m"}, **DATA})
        node.api.put("secrets", {"metadata": {"name": "s"}, **DATA})
        names = [node.api.put("pods", pod)["metadata"]["name"] for pod in pods]

        def handled(name: str) -> bool:
            status = node.status(name)
            warned = any(kind == "Warning" for kind, _, _ in node.api.events(name))
            return warned or status.get("phase", "Pending") != "Pending"

        node.run("good", {})
        await node.until_ready("good", 60)
        await node.api.until(lambda: all(map(handled, names)), 60)
        await node.agent.keeper.check()
        for path in ("/pods", "/stats/summary", "/metrics/resource", "/metrics/cadvisor", "/metrics/probes"):
            response = await node.agent.handlers.handle("GET", path, {})
            assert isinstance(response, Response) and response.code == 200, response
        for name in names:
            node.api.delete("pods", name, grace=0)
        await node.api.until(lambda: all(node.api.get("pods", name) is None for name in names))
    assert [record.exc_text for record in own_caplog.records if record.exc_info] == []


def test_every_pod_becomes_files_and_requests_or_a_reason(pods: list[Object], tmp_path: Path) -> None:
    sources = Sources({"m": DATA}, {"s": DATA}, allocatable={"cpu": "2", "memory": "1Gi"})
    facts = NodeFacts("i", "n", ("10.0.0.1",), 1 << 30, tmp_path, tmp_path, sources=sources)
    token = AsyncMock(return_value=Token("t", 1.0))
    for pod in pods:
        # Nothing outside of the test's directory may change.
        own = [each for each in pod["spec"].get("volumes") or () if each.keys() <= OWN_VOLUMES]
        pod = pod | {"spec": pod["spec"] | {"volumes": own}}
        directory = tmp_path / pod["metadata"]["uid"]
        volumes = PodVolumes(Context(pod, directory, lambda: sources, token, AsyncMock(), tmp_path, mounts=False))
        asyncio.run(volumes.setup())
        volumes.over_limit()
        hosts_file(pod, ["10.244.0.2"], "cluster.local", "").encode()
        box = sandbox_spec(pod, facts, 0)
        cri.sandbox_config(box)
        convert.sandbox_document(box, "pause", "", convert.Machine())
        for container in every_container(pod):
            with suppress(ConfigError, RuntimeCallError):
                spec = container_spec(
                    pod, container, 0, 0, "i", Image("i"), volumes.container_mounts(container, sources), facts
                )
                cri.container_config(spec)
                convert.container_document("s", spec, box, "", convert.Machine())
