"""`Snapshot`: an in-memory copy of a cluster for simulating scheduling."""

import os
import warnings
from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from functools import cache
from typing import Any, Final

from knarr._arguments import wrong_shape
from knarr._core import Decoder
from knarr._core import Snapshot as Core
from knarr.api._names import complete_kind
from knarr.api.core.v1 import node as node_kind
from knarr.api.core.v1 import pod as pod_kind
from knarr.api.resource_k8s_io.v1 import resourceclaim, resourceclaimtemplate
from knarr.client.errors import Forbidden
from knarr.files.scheduler_file import create_with_config
from knarr.scheduler.plan import Evicted, Explanation, Plan, Report
from knarr.scheduler.plugins import Plugin, PluginResult, PluginRunner
from knarr.scheduler.workloads import Priorities, expand_workload, is_workload
from knarr.sdk.client import Client
from knarr.sdk.objects import InputError, read_objects
from knarr.sdk.sync import SyncClient

RawDecisions = tuple[bytes, dict[int, str], list[tuple[str, str, str]]]
_BATCH: Final = 256  # the number of pods per plugin call
_REQUIRED: Final = ("nodes", "pods")
_PRIORITY_CLASSES: Final = "priorityclasses.scheduling.k8s.io"
_CAPACITY: Final = ("csidrivers.storage.k8s.io", "csistoragecapacities.storage.k8s.io")  # listed in this order
_DEVICE_GROUP: Final = "resource.k8s.io"
_CLAIM_TEMPLATES: Final = f"resourceclaimtemplates.{_DEVICE_GROUP}"
_NAMESPACE: Final = "default"
_GROUP: Final = "scheduling.x-k8s.io/pod-group"


class Snapshot:
    """An in-memory cluster. `objects` are its nodes, pods and other objects, as dicts, YAML or a Path. Kinds that do
    not affect scheduling are ignored. Pods without a node wait for `decide`.

    seed: breaks ties between equally good nodes. Equal objects, pods and seeds give equal plans. configuration: a file
    with a KubeSchedulerConfiguration. Raises InputError for objects and settings that cannot be read.
    """

    def __init__(
        self,
        objects: Any = (),
        *,
        seed: int = 0,
        configuration: str | os.PathLike[str] | None = None,
        plugins: Sequence[Plugin] = (),
    ) -> None:
        try:
            self._core = create_with_config(configuration, lambda text: Core(_decoder(), seed, text), warnings.warn)
        except ValueError as error:
            raise InputError(str(error)) from None
        self._runners = [PluginRunner(plugin) for plugin in plugins]
        self._pods: dict[tuple[str, str], Any] = {}  # filled only if there are plugins
        self._nodes: dict[str, Any] = {}
        self._priorities = Priorities()
        self._put(_read_objects(objects, typed=True))

    @classmethod
    def of_cluster(cls, client: SyncClient, **options: Any) -> Snapshot:
        """Take a snapshot of a live cluster. `options` are passed to `Snapshot`."""
        if isinstance(client, Client):
            raise TypeError("client must be synchronous: use Client.sync()")
        objects: list[Any] = []
        hidden_device_kinds: list[str] = []
        for kind in (*Core.kinds(), _CLAIM_TEMPLATES, _PRIORITY_CLASSES):
            try:
                objects += client.list(kind, "*")
            except InputError:  # the server lacks the kind
                if kind in _REQUIRED:
                    raise
            except Forbidden:
                if kind in _CAPACITY:
                    warnings.warn(f"storage capacity is ignored: you may not list {kind}", stacklevel=2)
                    objects = [item for item in objects if item.get("kind") != "CSIDriver"]
                elif kind.endswith(_DEVICE_GROUP):
                    hidden_device_kinds.append(kind)
                elif kind != _PRIORITY_CLASSES:  # PriorityClasses are optional: existing pods have a priority
                    raise
        if hidden := [kind for kind in hidden_device_kinds if kind != _CLAIM_TEMPLATES]:
            if any(map(_shows_devices, objects)):
                warnings.warn(f"no devices are allocated: you may not list {', '.join(hidden)}", stacklevel=2)
            objects = [item for item in objects if item.get("kind") != "ResourceSlice"]
        return cls(objects, **options)

    @property
    def nodes(self) -> list[str]:
        return [name for name in self._core.nodes() if name]

    @property
    def waiting(self) -> list[tuple[str, str]]:
        """Namespace and name of the pods without a node, the highest priority first."""
        return self._core.waiting()

    def decide(self, pods: Any = None, *, cpu: Any = None, memory: Any = None) -> Plan:
        """Schedule pods and record their placement. Pods that fit nowhere stay pending for the next call.

        pods: Pods, and workloads, which are expanded into their pods. None schedules the pending pods.
        cpu (millicores), memory (bytes): numpy arrays of integers, or lists. If they are given, `pods` is one Pod, and
        a copy of it is placed for each pair of numbers.
        Copies and a workload's pods are named NAME-0, NAME-1 and so on. Raises ValueError if a name is taken; then
        nothing was decided.
        """
        if cpu is not None or memory is not None:
            return self._decide_replicas(pods, cpu, memory)
        if pods is None:
            names = self.waiting
            objects = [self._pods[name] for name in names] if self._runners else []
            return self._decide_in_batches(
                names, objects, range(len(names)), lambda part, given: self._core.decide_waiting(len(part), given)
            )
        objects = self._new_pods(_read_objects(pods))
        names = [_namespaced_name(pod) for pod in objects]
        order: Sequence[int] = range(len(names))
        if self._runners:
            taken = (self._pods.keys() - set(self.waiting)) & set(names)
            if taken or len(set(names)) < len(names):
                raise ValueError(f"there are two pods of the same name: {', '.join(map('/'.join, sorted(taken)))}")
            self._pods.update(zip(names, objects, strict=True))
            order = sorted(order, key=lambda index: _scheduling_order(objects[index]))
        return self._decide_in_batches(
            names, objects, order, lambda part, given: self._core.decide([objects[index] for index in part], given)
        )

    def _new_pods(self, objects: list[Any]) -> list[Any]:
        """Expand workloads into pods and resolve their priorities. Raises InputError for other kinds."""
        owners: list[Any] = []
        pods: list[Any] = []
        for item in objects:
            if item.get("kind", "Pod") == "Pod":
                _check_pod(item)
                pods.append(item)
            elif is_workload(item):
                its_owners, its_pods = expand_workload(item, self._nodes.values())
                owners += its_owners
                pods += its_pods
            else:
                raise InputError(
                    f"{item['kind']} {_namespaced_name(item)[1]} has no pods to place: pass it to Snapshot()"
                )
        pods = [self._priorities.resolve(pod) for pod in pods]
        if owners:
            self._core.put(owners)
        return pods

    def _decide_in_batches(
        self,
        names: list[tuple[str, str]],
        objects: list[Any],
        order: Sequence[int],
        decide: Callable[..., RawDecisions],
    ) -> Plan:
        """Schedule the pods in one call to the core or, if there are plugins, in batches ordered by priority."""
        positions = array("i", bytes(4 * len(names)))
        reasons: dict[int, str] = {}
        evicted: list[Evicted] = []
        nodes, end = self._core.nodes(), 0
        while end < len(names):
            start, end = end, min(end + _BATCH, len(names)) if self._runners else len(names)
            while end < len(names) and _pod_group(objects[order[end]]) == _pod_group(objects[order[end - 1]]) != "":
                end += 1  # the pods of a group stay together
            part = order[start:end]
            given: list[PluginResult] = []
            for runner in self._runners:
                batch = [objects[index] for index in part]
                given += runner.evaluate(batch, [self._nodes.get(name) for name in nodes])
            packed_positions, why, gone = decide(part, given)
            for index, position in zip(part, memoryview(packed_positions).cast("i"), strict=True):
                positions[index] = position
            reasons |= {part[number]: reason for number, reason in why.items()}
            evicted += [Evicted(*pod) for pod in gone]
        for pod in evicted:
            self._pods.pop((pod.namespace, pod.name), None)
        return Plan(names, nodes, memoryview(positions), reasons, evicted)

    def _decide_replicas(self, pod: Any, cpu: Any, memory: Any) -> Plan:
        if not isinstance(pod, Mapping) or pod.get("kind", "Pod") != "Pod" or cpu is None or memory is None:
            raise TypeError("cpu and memory are given together, with one Pod")
        if self._runners:
            raise ValueError("plugins need a Pod object for each pod, not cpu and memory")
        _check_pod(pod)
        packed_positions, reasons, gone = self._core.decide_alike(
            self._priorities.resolve(dict(pod)), _pack_int64("cpu", cpu), _pack_int64("memory", memory)
        )
        namespace, name = _namespaced_name(pod)
        positions = memoryview(packed_positions).cast("i")
        names = [(namespace, f"{name}-{number}") for number in range(len(positions))]
        return Plan(names, self._core.nodes(), positions, reasons, [Evicted(*pod) for pod in gone])

    def explain(self, pod: Any) -> Explanation:
        """Explain the last scheduling decision about a pod. This replays all earlier decisions, so it takes as long as
        they did.

        pod: the object, its namespace and name, NAMESPACE/NAME, or a name in the namespace default. Raises ValueError
        if nothing was decided about it.
        """
        if isinstance(pod, Mapping):
            namespace, name = _namespaced_name(pod)
        elif isinstance(pod, tuple):
            namespace, name = pod
        elif isinstance(pod, str):
            namespace, _, name = pod.rpartition("/")
            namespace = namespace or _NAMESPACE
        else:
            raise wrong_shape("pod", "a Pod, its name, or a tuple of namespace and name", pod)
        found = self._core.explain(namespace, name)
        if found is None:
            raise ValueError(f"nothing was decided about {namespace}/{name}")
        node, reason, nodes = found
        return Explanation(node, reason, {each: Report(reasons, scores) for each, reasons, scores in nodes})

    def whatif(self, *, add: Any = (), drain: Iterable[str] = (), remove: Iterable[str] = ()) -> Plan:
        """Simulate adding objects and draining or removing nodes, without changing the snapshot. Return the plan for
        all pods that would then need a node, including pending pods. Raises ValueError for an unknown node."""
        other = object.__new__(Snapshot)
        other._core, other._runners = self._core.fork(), self._runners
        other._pods, other._nodes = dict(self._pods), dict(self._nodes)
        other._priorities = self._priorities
        added = _read_objects(add, typed=True)
        other._put([item for item in added if not is_workload(item)])
        drain, remove = ([names] if isinstance(names, str) else list(names) for names in (drain, remove))
        other._nodes = {name: node for name, node in other._nodes.items() if name not in remove}
        other._put(other._new_pods([item for item in added if is_workload(item)]))
        for names, gone in ((drain, False), (remove, True)):
            for name in names:
                if not other._core.drain(name, gone):
                    raise ValueError(f"there is no node {name!r}")
        return other.decide()

    def _put(self, objects: list[Any]) -> None:
        self._priorities = self._priorities.with_classes(objects)
        found = [self._priorities.resolve(item) for item in objects]
        self._core.put(found)
        self._nodes.update((_namespaced_name(item)[1], item) for item in found if item.get("kind") == "Node")
        if self._runners:
            self._pods.update((_namespaced_name(item), item) for item in found if item.get("kind") == "Pod")


@cache
def _decoder() -> Decoder:
    modules = (pod_kind, node_kind, resourceclaim, resourceclaimtemplate)
    return Decoder([complete_kind(module.KIND).encode() for module in modules])


def _shows_devices(item: Mapping[str, Any]) -> bool:
    return item.get("apiVersion", "").startswith(_DEVICE_GROUP) or "resourceClaims" in (item.get("spec") or {})


def _read_objects(given: Any, typed: bool = False) -> list[Any]:
    """Read objects, skipping the parser for a list of dicts, which may be huge. `typed` requires each `kind`."""
    if isinstance(given, list) and all(
        isinstance(item, dict) and item.get("kind", "" if typed else "Pod") not in ("", "List", "PodList")
        for item in given
    ):
        return given
    return read_objects(given)


def _check_pod(pod: Mapping[str, Any]) -> None:
    """Check that an object is a Pod.

    An object without a kind counts as a Pod. So a bare pod spec, or a workload that lacks its kind, would be read as a
    pod without any requests. Both are rejected.
    """
    spec = pod.get("spec")
    if "containers" in pod:
        raise InputError("expected a Pod with its containers under `spec`, not a pod's spec")
    if isinstance(spec, dict) and ("template" in spec or "jobTemplate" in spec):
        raise InputError(f"{_namespaced_name(pod)[1]} has a template, so it needs a workload's apiVersion and kind")


def _namespaced_name(item: Mapping[str, Any]) -> tuple[str, str]:
    metadata = item.get("metadata") or {}
    return metadata.get("namespace") or _NAMESPACE, metadata.get("name") or ""


def _pod_group(item: Mapping[str, Any]) -> str:
    """Return NAMESPACE/NAME of the pod's gang-scheduling group, or "" if it has none."""
    metadata = item.get("metadata") or {}
    group = (metadata.get("labels") or {}).get(_GROUP)
    return f"{metadata.get('namespace') or _NAMESPACE}/{group}" if group else ""


def _scheduling_order(item: Mapping[str, Any]) -> tuple[int, str]:
    """Sort pods by descending priority, then by group."""
    return -((item.get("spec") or {}).get("priority") or 0), _pod_group(item)


def _pack_int64(name: str, given: Any) -> bytes:
    """Pack a numpy array, an array or a list as 64-bit integers."""
    if isinstance(given, (str, int, float, Mapping, Set)):
        raise wrong_shape(name, "a list or array with a number for each pod", given)
    if hasattr(given, "astype"):
        converted: bytes = given.astype("int64", casting="same_kind").tobytes()
        return converted
    return array("q", given).tobytes()
