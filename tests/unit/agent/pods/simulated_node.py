"""The pod manager and its workers in virtual time. The runtime is hollow; the API, volumes and cgroups are fakes."""

import asyncio
import copy
import inspect
from collections import defaultdict
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from knarr.agent import metrics
from knarr.agent.devices.manager import DeviceManager, LazyClaims
from knarr.agent.host.cgroups import Cgroups
from knarr.agent.host.pid_shares import PidShares
from knarr.agent.images.pull import ImagePuller
from knarr.agent.log_store.collector import LogCollector
from knarr.agent.node.orphans import OrphanRemover
from knarr.agent.pods import admission, container_start, isolation, pleg, release_gate, state, status_reporter, worker
from knarr.agent.pods.manager import PodManager
from knarr.agent.pods.podspec import NodeFacts
from knarr.agent.pods.referenced_objects import ObjectCache, TokenCache
from knarr.agent.pods.shared import WorkerContext
from knarr.agent.pods.status import Host
from knarr.agent.pods.table import PodTable
from knarr.agent.pools import Pools
from knarr.agent.runtime import ContainerState, Image, RuntimeCallError, hollow
from knarr.agent.user_namespaces.manager import UserNamespaces
from knarr.agent.volumes import PodVolumes
from knarr.client import NotFound
from knarr.kits.tasks import TaskHealth, TaskSet

from tests.cluster.agent.fake_api import _merge
from tests.support.jumping_clock import elapsed, on_jumping_clock

BROKEN = RuntimeCallError("broken")
GONE = RuntimeCallError("gone", not_found=True)
MOMENT = 0.7
"""The seconds after which a change has been reported."""


def now():
    return asyncio.get_running_loop().time()


CLOCK = SimpleNamespace(time=now, monotonic=now, time_ns=lambda: int(now() * 1e9))


class Runtime:
    """The hollow runtime. By the name of a method, a call takes `seconds`, and then raises the next of `errors`."""

    def __init__(self):
        self.real = hollow.HollowRuntime()
        self.events = self.real.events
        self.seconds = defaultdict(float)
        self.errors = defaultdict(list)
        self.calls = defaultdict(list)

    def __getattr__(self, name):
        async def call(*arguments):
            self.calls[name].append((elapsed(), *arguments))
            await asyncio.sleep(self.seconds[name])
            if self.errors[name]:
                raise self.errors[name].pop(0)
            return await getattr(self.real, name)(*arguments)

        return call

    def times(self, name):
        """When the method was called, in seconds since its first call."""
        return [round(call[0] - self.calls[name][0][0], 1) for call in self.calls[name]]

    @property
    def all_sandboxes(self):
        return list(self.real._sandboxes.values())

    @property
    def all_containers(self):
        return list(self.real._containers.values())

    def running(self):
        return {each.name: each for each in self.all_containers if each.state is ContainerState.RUNNING}

    def exit(self, name, code):
        self.real._exit(self.running()[name].id, code)

    def kill_sandbox(self, event=True):
        sandbox = self.all_sandboxes[-1]
        self.real._sandboxes[sandbox.id] = replace(sandbox, ready=False)
        if event:
            self.real._events.put_nowait(sandbox.id)


class Api:
    """Stores pods by name, which is also their uid, and tells `watcher` of each change."""

    def __init__(self):
        self.pods = {}
        self.last_status = {}
        self.watcher = lambda *_: None
        self._revision = 0

    def store(self, pod):
        self._revision += 1
        name = pod["metadata"]["name"]
        pod["metadata"]["resourceVersion"] = str(self._revision)
        self.pods[name] = pod
        self.last_status[name] = pod.get("status")
        self.watcher((pod["metadata"]["namespace"], name), copy.deepcopy(pod))

    def remove(self, name):
        self.watcher((self.pods.pop(name)["metadata"]["namespace"], name), None)

    async def get(self, _resource, name, _namespace):
        if name not in self.pods:
            raise NotFound(404, "NotFound", name)
        return copy.deepcopy(self.pods[name])

    async def patch(self, resource, name, body, namespace, **_):
        self.store(_merge(await self.get(resource, name, namespace), copy.deepcopy(body)))
        return await self.get(resource, name, namespace)

    async def delete(self, _resource, name, _namespace, **_):
        self.remove(name)


class Volumes(PodVolumes):
    """Touches no file. `script` decides what the setup and the teardown do."""

    script = None

    async def setup(self, skip=()):
        return await self.script.setup(self._context)

    async def teardown(self):
        await self.script.teardown()

    def release(self):
        self.script.release()

    def renew_at(self):
        return self.script.renew_at

    def limited(self):
        return self.script.is_limited

    def over_limit(self):
        return self.script.over_limit()


def fake(cls, **members):
    """A mock with the public methods of a class. `fake(cls)` would take most of a test's time."""

    class Fake(SimpleNamespace):
        def __getattr__(self, name):
            setattr(self, name, AsyncMock() if inspect.iscoroutinefunction(getattr(cls, name)) else Mock())
            return getattr(self, name)

    return Fake(**members)


class Node:
    def __init__(self, root, monkeypatch):
        self.root = root
        self.monkeypatch = monkeypatch
        self.runtime = Runtime()
        self.api = Api()
        self.events = []
        self.claim_holders = set()
        self.tasks = TaskSet("node")
        self.volumes = Mock(setup=AsyncMock(return_value={}), teardown=AsyncMock())
        self.volumes.configure_mock(renew_at=float("inf"), is_limited=False)
        self.facts = NodeFacts("i", "n", ("10.0.0.1",), 8 << 30, root / "pods", root / "logs")
        self.object = {"metadata": {"name": "n"}, "status": {"allocatable": {"pods": "9", "cpu": "4", "memory": "8Gi"}}}
        self.status = SimpleNamespace(node=self.object, health=TaskHealth(), shutting_down=False, read=AsyncMock())
        self.orphans = fake(OrphanRemover)
        self.pods_changed = Mock()
        self.huge_pages = Mock()
        self.metrics = Mock()
        for module in (hollow, pleg, release_gate, status_reporter, worker):
            monkeypatch.setattr(module, "time", CLOCK)
        for name in ("POD_START", "POD_WORKER", "EVICTIONS"):
            monkeypatch.setattr(metrics, name, getattr(self.metrics, name))
        monkeypatch.setattr(pleg, "until_tick", lambda seconds: seconds)
        monkeypatch.setattr(Volumes, "script", self.volumes)
        monkeypatch.setattr(state, "PodVolumes", Volumes)
        monkeypatch.setattr(isolation, "_host_support", isolation.IsolationSupport)
        monkeypatch.setattr(container_start, "Cgroups", Mock(detect=lambda: self.huge_pages))
        self._build()

    def _build(self):
        self.table = PodTable()
        self.pools = Pools()
        self.pools.loop_seconds = SimpleNamespace(computing=nullcontext)
        self.pools.probe_rate = Mock(wait=AsyncMock())
        self.pleg = pleg.Pleg(self.runtime, "i", lambda: self.table.workers, self.orphans.remove_if_unknown)
        self.shared = WorkerContext(
            runtime=self.runtime,
            client=self.api,
            recorder=SimpleNamespace(pod=self._record),
            images=fake(ImagePuller, ensure=AsyncMock(return_value=("sha256:a", Image("sha256:a")))),
            objects=fake(ObjectCache),
            tokens=fake(TokenCache),
            cgroups=fake(Cgroups, working_set=Mock(return_value=0)),
            pid_shares=fake(PidShares),
            host=lambda: Host(self.facts.ips),
            facts=lambda: self.facts,
            services=tuple,
            allocatable=dict,
            pleg=self.pleg,
            check_resize=lambda request: self.table.check_resize(request, self.object),
            local_volumes=None,
            logs=fake(LogCollector, removing=lambda *_: nullcontext()),
            pools=self.pools,
            mounts=True,
            csi=None,
            backoff_max=300,
            devices=fake(DeviceManager, prepare_container=AsyncMock(return_value={})),
            claims=fake(LazyClaims, for_pod=Mock(return_value=None), holders=lambda: self.claim_holders),
            user_namespaces=fake(UserNamespaces, starting=Mock(return_value=nullcontext())),
            pod_stopped=Mock(),
            clock=now,
            check_disk_share=Mock(return_value=""),
            check_network=Mock(return_value=""),
            secure_pod=AsyncMock(),
            running_pods=self.table.running_pods,
        )
        self.restored_sandboxes = []
        self.shared.user_namespaces.restore.side_effect = self.restored_sandboxes.extend
        config = SimpleNamespace(pods_dir=self.facts.pods_dir)
        parts = self.table, self.status, admission.FIT_HANDLERS, self.orphans, self.tasks, self.pods_changed
        self.manager = PodManager(config, self.shared, *parts)

    def start(self):
        self.api.watcher = self.manager.on_change
        self.tasks.spawn(self.pleg.run_events())
        self.tasks.spawn(self.manager.retire_finished())

    async def restart(self, meanwhile=lambda: None):
        """Replace the agent. The runtime and the files stay."""
        self.api.watcher = lambda *_: None
        await self.tasks.close()
        self._build()
        meanwhile()
        await self.manager.read_runtime()
        self.start()
        for pod in list(self.api.pods.values()):
            self.api.store(pod)
        await asyncio.sleep(MOMENT)

    def _record(self, _pod, _kind, reason, message, _container=""):
        self.events.append((reason, message))

    def messages(self, reason):
        return [message for each, message in self.events if each == reason]

    async def run(self, *containers, name="p", annotations=None, status=None, **spec):
        """Create a pod whose containers are c0, c1 and so on."""
        named = [{"name": f"c{n}", "image": "web:1", **each} for n, each in enumerate(containers or [{}])]
        metadata = {"name": name, "namespace": "ns", "uid": name, "generation": 1, "annotations": annotations or {}}
        self.api.store({"metadata": metadata, "spec": {"containers": named, **spec}, "status": status or {}})
        await asyncio.sleep(MOMENT)
        return self.table.workers.get(name)

    async def change(self, name="p", *, first=None, metadata=None, **spec):
        """first: new fields of the first container."""
        pod = self.api.pods[name]
        pod["spec"] |= spec
        pod["spec"]["containers"][0] |= first or {}
        pod["metadata"] |= {"generation": pod["metadata"]["generation"] + 1, **(metadata or {})}
        self.api.store(pod)
        await asyncio.sleep(MOMENT)

    async def delete(self, name="p", grace=30):
        await self.change(name, metadata={"deletionTimestamp": "soon", "deletionGracePeriodSeconds": grace})

    async def exit(self, name, code):
        self.runtime.exit(name, code)
        await asyncio.sleep(MOMENT)

    def pod_status(self, name="p"):
        return self.api.last_status[name]

    def phase(self, name="p"):
        return self.pod_status(name).get("phase")

    def condition(self, kind, name="p"):
        return next((each for each in self.pod_status(name)["conditions"] if each["type"] == kind), None)

    def container(self, name="p"):
        return self.pod_status(name)["containerStatuses"][0]


def simulated(test):
    """Runs a test in skipping time, with a Node as its first argument. No task of the node may fail unnoticed."""

    @on_jumping_clock
    async def run(tmp_path, monkeypatch, **arguments):
        node = Node(tmp_path, monkeypatch)
        node.start()
        try:
            await test(node, **arguments)
            assert not node.messages("FailedSync")
        finally:
            await node.tasks.close()

    names = ["tmp_path", "monkeypatch", *list(inspect.signature(test).parameters)[1:]]
    run.__signature__ = inspect.Signature([inspect.Parameter(each, inspect.Parameter.KEYWORD_ONLY) for each in names])
    run.__name__ = test.__name__
    return run
