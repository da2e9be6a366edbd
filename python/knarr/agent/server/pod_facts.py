"""What only the node knows about its running pods, for `knarr why`. It is read on request, and sends pods no traffic.

The result maps each pod's uid to:

| field | content |
| --- | --- |
| `listeners` | [protocol, address, port] of each listening socket, or null if they cannot be read |
| `stalledPorts` | [port, connections, seconds] of each port where connections wait for the server; absent if none |
| `redirects` | whether the pod may forward ports by packet rules, for which it needs no socket |
| `oldImages` | the pod's image names that now refer to a different image on this node |
| `sources` | for each `Secret/NAME` and `ConfigMap/NAME` that its variables use, whether the values have changed |
| `missing` | [kind, name, key] of each object or key that it uses and that is gone; the key is "" for a whole object |
| `lostImages` | the names of its loaded images that were removed from the cluster |
| `troubles` | what is wrong inside it, as in conventions/container_troubles.py; absent if nothing is |
| `tokenAccounts` | the uids of the ServiceAccounts for which its mounted tokens were issued; absent if none |
| `late` | true if the node has run out of time, so that only `troubles` means anything; otherwise absent |
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakValueDictionary

from knarr.conventions.pod_needs import pod_needs
from knarr.kits.objects import at

from ..host.pod_sockets import Listener, StalledPort, read_listeners, read_stalled_ports
from ..pods.env import ConfigError
from ..pods.env_digests import changed_sources
from ..pods.pod_network import read_network
from ..pods.podspec import cgroup, every_container
from ..pods.referenced_objects import KINDS
from ..pods.shared import WorkerContext
from ..runtime import Container, ContainerState, Image, Runtime
from ..volumes import unused_volumes
from .handlers import PodView
from .pod_troubles import PodTroubles, Subject

if TYPE_CHECKING:
    from ..pods import v1

DEADLINE_SECONDS: Final = 8.0  # the time limit of one request; the API server waits longer
_PODS_AT_ONCE: Final = 8  # Each pod may take one of the agent's shared threads.
_LATE: Final[dict[str, Any]] = {"late": True, "listeners": None, "redirects": True, "oldImages": [], "sources": {}}


class _Images:
    """An image cache for one request, so that the runtime is asked only once about each image."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._found: dict[str, Image | None] = {}
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def get(self, reference: str) -> Image | None:
        async with self._locks[reference]:
            if reference not in self._found:
                self._found[reference] = await self._runtime.image(reference)
            return self._found[reference]


class PodFacts:
    def __init__(
        self,
        shared: WorkerContext,
        pods: Callable[[], Sequence[PodView]],
        removed_images: Callable[[], Collection[str]],
        troubles: PodTroubles | None = None,
    ) -> None:
        """removed_images: returns the ids of the loaded images that have lost their names."""
        self._removed_images = removed_images
        self._shared = shared
        self._pods = pods
        self._troubles = troubles
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def read(self, namespace: str) -> dict[str, Any]:
        """The facts of the pods in `namespace`; "" means all. A namespace's requests are served one at a time."""
        deadline = time.monotonic() + DEADLINE_SECONDS
        async with self._locks.setdefault(namespace, asyncio.Lock()):
            views = [each for each in self._pods() if namespace in ("", each.pod["metadata"]["namespace"])]
            if self._troubles is None:
                return await self._of_pods(views, deadline)
            examination = self._troubles.read(self._subjects(views))
            found, examined = await asyncio.gather(self._of_pods(views, deadline), examination)
            for uid, troubles in examined.items():
                found[uid] |= {"troubles": list(map(list, troubles))} if troubles else {}
            return found

    async def _of_pods(self, views: Sequence[PodView], deadline: float) -> dict[str, Any]:
        """Gather the facts of several pods at once.

        On a busy host, each call to the runtime or to a thread waits for a CPU. Concurrency lets these waits overlap.
        """
        images = _Images(self._shared.runtime)
        slots = asyncio.Semaphore(_PODS_AT_ONCE)

        async def of_pod(view: PodView) -> dict[str, Any]:
            async with slots:
                return await self._of_pod(view, images)

        tasks = {view.pod["metadata"]["uid"]: asyncio.create_task(of_pod(view)) for view in views}
        try:
            if tasks:
                await asyncio.wait(tasks.values(), timeout=max(deadline - time.monotonic(), 0))
            return {uid: task.result() if task.done() else dict(_LATE) for uid, task in tasks.items()}
        finally:
            for task in tasks.values():
                task.cancel()

    def _subjects(self, views: Sequence[PodView]) -> list[Subject]:
        node = self._shared.facts()
        return [
            Subject(view.pod, group, list(view.containers.values()), view.volume_sources())
            for view in views
            if any(each.state is ContainerState.RUNNING for each in view.containers.values())
            if (group := cgroup(view.pod, node))
        ]

    async def _of_pod(self, view: PodView, images: _Images) -> dict[str, Any]:
        shared = self._shared
        metadata = view.pod["metadata"]
        specs = {each["name"]: each for each in every_container(view.pod)}
        running = [each for each in view.containers.values() if each.state is ContainerState.RUNNING]
        lookup = partial(self._find_object, metadata)
        old_images = set()
        lost_images = set()
        sources = dict[str, bool]()
        for container in running:
            spec = specs.get(container.name, {})
            if spec and await self._has_old_image(container, spec["image"], images):
                old_images.add(spec["image"])
            if spec and await self._has_lost_image(container, spec, images):
                lost_images.add(spec["image"])
            async with shared.pools.loop_seconds.computing():
                for source, has_changed in changed_sources(spec, container.annotations, lookup).items():
                    sources[source] = has_changed or sources.get(source, False)
        missing = await self._missing(view.pod) if running else set()
        # Do not report a missing object as changed too. A restart would not help.
        for kind, name, _ in missing:
            sources.pop(f"{kind}/{name}", None)
        accounts = shared.tokens.account_uids(metadata["uid"]) if running and mounts_token(view.pod) else ()
        listeners, stalled = await self._sockets(view) if running else (None, [])
        return {
            "listeners": listeners,
            **({"stalledPorts": stalled} if stalled else {}),
            "redirects": any(map(_may_change_packet_rules, specs.values())),
            "oldImages": sorted(old_images),
            "sources": sources,
            "missing": sorted(missing),
            "lostImages": sorted(lost_images),
            **({"tokenAccounts": sorted(accounts)} if accounts else {}),
        }

    async def _missing(self, pod: v1.Pod) -> set[tuple[str, str, str]]:
        missing = set()
        pull_secrets = {}
        async with self._shared.pools.loop_seconds.computing():
            for need in pod_needs(pod["spec"]):
                if need.kind not in KINDS:
                    continue
                with suppress(ConfigError):  # The object has not been read.
                    found = self._find_object(pod["metadata"], need.kind, need.name)
                    if need.is_for_pulls:
                        pull_secrets[need.name] = found
                    elif found is None:
                        missing.add((need.kind, need.name, ""))
                    elif need.key and not any(need.key in (found.get(each) or ()) for each in ("data", "binaryData")):
                        missing.add((need.kind, need.name, need.key))
        absent = {("Secret", name, "") for name, found in pull_secrets.items() if found is None}
        for image in {each["image"] for each in every_container(pod)} if absent else ():
            if await self._shared.images.lacks_login(image, list(pull_secrets.values())):
                return missing | absent
        return missing

    async def _has_lost_image(self, container: Container, spec: Mapping[str, Any], images: _Images) -> bool:
        """Whether the image's name is gone from the node, and a pull is not expected to restore it.

        That is the case with imagePullPolicy Never, and for a loaded image that was removed from the cluster.
        """
        if not container.image_ref or await images.get(spec["image"]) is not None:
            return False
        own = await images.get(container.image_ref)
        return (
            spec.get("imagePullPolicy") == "Never" or (own.id if own else container.image_ref) in self._removed_images()
        )

    def _find_object(self, pod: v1.ObjectMeta, kind: str, name: str) -> Mapping[str, Any] | None:
        return self._shared.objects.get(pod["uid"], kind, pod["namespace"], name)

    async def _has_old_image(self, container: Container, name: str, images: _Images) -> bool:
        current = await images.get(name) if container.image_ref else None
        if current is None or container.image_ref in (current.id, *current.digests):
            return False
        own = await images.get(container.image_ref)
        return own is None or own.id != current.id

    async def _sockets(self, view: PodView) -> tuple[list[Listener] | None, list[StalledPort]]:
        def read(directory: Path) -> tuple[list[Listener], list[StalledPort]]:
            listeners = read_listeners(directory)
            return listeners, [] if view.pod["spec"].get("hostNetwork") else read_stalled_ports(directory, listeners)

        return await read_network(self._shared, view.pod, view.sandboxes.values(), read) or (None, [])


def mounts_token(pod: v1.Pod) -> bool:
    unused = unused_volumes(pod)
    volumes = (each for each in pod["spec"].get("volumes") or () if each["name"] not in unused)
    return any("serviceAccountToken" in part for each in volumes for part in at(each, "projected", "sources") or ())


def _may_change_packet_rules(container: Mapping[str, Any]) -> bool:
    context = container.get("securityContext") or {}
    added = (context.get("capabilities") or {}).get("add") or ()
    return bool(context.get("privileged")) or any(each.upper().endswith(("NET_ADMIN", "ALL")) for each in added)
