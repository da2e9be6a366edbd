"""Takes one pod through the agent's code: admission, its worker, volumes, probes, statuses, changes and removal.

Files and the requests to the CRI are real. The API server and the containers are not, and nothing is mounted.
"""

import asyncio
import json
import math
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from knarr.agent import AgentConfig
from knarr.agent.events import NodeRecorder
from knarr.agent.images.pull import ImagePuller
from knarr.agent.log_store.collector import LogCollector
from knarr.agent.pods.admission import admit
from knarr.agent.pods.pleg import Pleg
from knarr.agent.pods.podspec import NodeFacts
from knarr.agent.pods.referenced_objects import ObjectCache, TokenCache
from knarr.agent.pods.shared import WorkerContext
from knarr.agent.pods.status import Host
from knarr.agent.pods.worker import PodWorker
from knarr.agent.pools import Pools
from knarr.agent.runtime import ContainerSpec, SandboxSpec, cri
from knarr.agent.runtime.hollow import HollowRuntime
from knarr.client import NotFound
from knarr.kits.shares import FairRate
from knarr.settings.declarations import Settings
from knarr.volumes.disk.local_volumes import LocalVolumes

from bench.limits.api import Object, encode

ALLOCATABLE = {"pods": "110", "cpu": "64", "memory": "64Gi"}


@dataclass
class Life:
    """data: that of every ConfigMap and Secret. changes: how often the pod's labels and its objects change.
    starts: whether the pod must get to run."""

    pod: Object
    data: Mapping[str, str] = field(default_factory=dict)
    services: tuple[Object, ...] = ()
    changes: int = 0
    starts: bool = True


class Api:
    def __init__(self, data: Mapping[str, str]) -> None:
        self._listed = encode({"items": [{"metadata": {"name": "a", "resourceVersion": "1"}, "data": data}]})

    async def request(self, *_: object, **__: object) -> bytes:
        return self._listed

    async def stream(self, *_: object, **__: object) -> AsyncIterator[bytes]:
        yield await asyncio.get_running_loop().create_future()

    async def create(self, *_: object, **__: object) -> Object:
        return {"status": {"token": "t" * 1000, "expirationTimestamp": "2100-01-01T00:00:00Z"}}

    async def patch(self, _resource: object, _name: str, body: Object, *_: object, **__: object) -> Object:
        encode(body)
        return {}

    async def get(self, *_: object) -> Object:
        raise NotFound(404, "NotFound", "there are no claims")


class Runtime(HollowRuntime):
    async def create_container(self, sandbox_id: str, spec: ContainerSpec, sandbox: SandboxSpec) -> str:
        cri.sandbox_config(sandbox).SerializeToString()
        cri.container_config(spec).SerializeToString()
        return await super().create_container(sandbox_id, spec, sandbox)

    async def start_container(self, container_id: str) -> None:
        await super().start_container(container_id)
        await asyncio.sleep(0.001)  # an init container has ended by then


class Worker(PodWorker):
    def __init__(self, shared: WorkerContext, pod: Object) -> None:
        super().__init__(shared, pod)
        self._idle = asyncio.Event()

    def _end_operation(self) -> None:
        super()._end_operation()
        self._idle.set()

    async def settle(self) -> None:
        self._idle.clear()
        async with asyncio.timeout(300):
            await self._idle.wait()


def prepare(life: Life, directory: Path) -> Callable[[], None]:
    text, api = encode(life.pod), Api(life.data)
    return lambda: asyncio.run(_live(life, text, api, directory))


async def _live(life: Life, text: bytes, api: Any, directory: Path) -> None:
    runtime, pools = Runtime(), Pools()
    pools.loop_seconds = FairRate(math.inf, 0)  # pauses cost no CPU time
    facts = NodeFacts("i", "n", ("127.0.0.1",), 64 << 30, directory / "pods", directory / "logs")
    shared = WorkerContext(
        runtime=runtime,
        client=api,
        recorder=NodeRecorder(api, "n", dict),
        images=ImagePuller(runtime),
        objects=ObjectCache(api, lambda _: worker.objects_changed(), pools),
        tokens=TokenCache(api),
        cgroups=None,
        host=lambda: Host(facts.ips),
        facts=lambda: facts,
        services=lambda: life.services,
        allocatable=lambda: ALLOCATABLE,
        pleg=Pleg(runtime, "i", dict, print),
        check_resize=lambda *_: None,
        pid_shares=None,
        csi=None,
        secure_pod=None,
        running_pods=tuple,
        local_volumes=LocalVolumes(directory),
        logs=LogCollector(AgentConfig(kubeconfig=directory, node_name="n", node_ip="", data_dir=directory)),
        pools=pools,
        mounts=False,
        backoff_max=Settings().max_container_restart_period,
    )
    worker = Worker(shared, json.loads(text))
    admit(worker.pod, {"metadata": {"name": "n"}, "status": {"allocatable": ALLOCATABLE}}, [worker.demands])
    running = asyncio.create_task(worker.run())
    await worker.settle()
    for number in range(life.changes):
        changed = json.loads(text)
        changed["metadata"]["labels"] = {"change": str(number)}
        worker.update(changed)
        worker.objects_changed()
        await worker.settle()
    assert not life.starts or worker.pod["status"]["phase"] == "Running", str(worker.pod["status"])[-1000:]
    worker.on_deleted()
    await running
