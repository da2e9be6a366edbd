"""Simulates the steps before scheduling: controllers create pods, and admission sets their priorities."""

import warnings
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from knarr.client.errors import InputError
from knarr.conventions.workload_kinds import SCALABLE_KINDS, workload_kind
from knarr.kits.objects import Object
from knarr.pods import Placement, daemon_pod_spec

_SYSTEM_PRIORITIES: Final = {"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}


def is_workload(item: Mapping[str, Any]) -> bool:
    return workload_kind(item.get("apiVersion", ""), str(item.get("kind"))) is not None


def expand_workload(item: Object, nodes: Iterable[Object]) -> tuple[list[Object], list[Object]]:
    """Expand a workload into (owners, pods). Raises InputError.

    The owners are returned because the scheduler spreads pods by their owner. The result has as many pods as would run
    concurrently. They are named NAME-0, NAME-1 and so on, or NAME-NODE for a DaemonSet.
    """
    kind, meta, spec = item["kind"], item.get("metadata") or {}, item.get("spec") or {}
    name, namespace = meta.get("name") or "", meta.get("namespace") or "default"
    if kind == "CronJob":
        spec = (spec.get("jobTemplate") or {}).get("spec") or {}
    template = spec.get("template")
    if not isinstance(template, Mapping):
        raise InputError(f"{kind} {name} has no pod template")
    count = _read_count(item, spec, "replicas" if kind in SCALABLE_KINDS else "parallelism", 1)
    pod_meta = {**(template.get("metadata") or {}), "namespace": namespace}
    if kind == "DaemonSet":
        pod_meta["ownerReferences"] = [_owner_reference(item, kind)]
        specs = {f"{name}-{node}": daemon_pod_spec(template, node) for node in _daemon_nodes(template, nodes)}
        return [], [_build_pod(pod_meta, *each) for each in specs.items()]
    owners = []
    if kind in SCALABLE_KINDS:
        owners = [item | {"kind": "ReplicaSet"} if kind == "Deployment" else item]
        pod_meta["ownerReferences"] = [_owner_reference(item, owners[0]["kind"])]
    else:
        count = 0 if spec.get("suspend") else min(count, _read_count(item, spec, "completions", count))
    return owners, [_build_pod(pod_meta, f"{name}-{number}", template.get("spec") or {}) for number in range(count)]


def _build_pod(meta: Object, name: str, spec: Object) -> Object:
    return {"apiVersion": "v1", "kind": "Pod", "metadata": meta | {"name": name}, "spec": spec}


def _owner_reference(item: Object, kind: str) -> Object:
    meta = item.get("metadata") or {}
    name = meta.get("name") or ""
    return {
        "apiVersion": item["apiVersion"],
        "kind": kind,
        "name": name,
        "uid": meta.get("uid") or name,
        "controller": True,
    }


def _daemon_nodes(template: Mapping[str, Any], nodes: Iterable[Object]) -> Iterator[str]:
    """The nodes for which the DaemonSet controller creates a pod."""
    placement = Placement(daemon_pod_spec(template))
    for node in nodes:
        name, taints = node["metadata"]["name"], (node.get("spec") or {}).get("taints")
        is_selected = placement.names(name) and placement.selects(name, node["metadata"].get("labels"))
        if is_selected and placement.tolerates(taints, "NoSchedule", "NoExecute"):
            yield name


def _read_count(item: Object, spec: Object, field: str, default: int) -> int:
    count: object = default if spec.get(field) is None else spec[field]
    if not isinstance(count, int) or count < 0:
        raise InputError(f"{field} of a {item['kind']} must be a whole number, at least 0, not {count!r}")
    return count


class Priorities:
    """The PriorityClasses of a snapshot. Source: kubernetes `plugin/pkg/admission/priority`."""

    def __init__(self, classes: Mapping[str, Object] | None = None) -> None:
        self._classes = dict(classes or {name: {"value": value} for name, value in _SYSTEM_PRIORITIES.items()})
        defaults = (each for each in self._classes.values() if each.get("globalDefault"))
        self._default = min(defaults, key=lambda each: each.get("value", 0), default=None)

    def with_classes(self, objects: Iterable[Object]) -> Priorities:
        """Return a copy that also has the PriorityClasses among `objects`."""
        added = {item["metadata"]["name"]: item for item in objects if item.get("kind") == "PriorityClass"}
        return Priorities(self._classes | added)

    def resolve(self, item: Object) -> Object:
        """Return the pod with its class's priority set. Other objects, and pods with a priority, are unchanged.
        An unknown class gives a warning, and no priority."""
        spec = item.get("spec")
        if item.get("kind", "Pod") != "Pod" or not isinstance(spec, dict) or spec.get("priority") is not None:
            return item
        name = spec.get("priorityClassName")
        if name and name not in self._classes:
            warnings.warn(f"the snapshot has no PriorityClass {name!r}, so its pods have priority 0", stacklevel=1)
            return item
        chosen = self._classes[name] if name else self._default
        if chosen is None:
            return item
        policy = {"preemptionPolicy": chosen.get("preemptionPolicy") or "PreemptLowerPriority"}
        return item | {"spec": policy | spec | {"priority": chosen.get("value", 0)}}
