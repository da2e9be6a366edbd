"""Finds the pod and the container that a command such as `logs deployment/web` is about.

Source: kubectl `pkg/polymorphichelpers`, `pkg/util/podutils`, `pkg/cmd/util/podcmd`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any, Final

from knarr.client.wire import each
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.resource.builder import Item, places
from knarr.kubectl.session import Object, Place, Session, joined

#: The annotation that names a pod's most interesting container.
DEFAULT_CONTAINER: Final = "kubectl.kubernetes.io/default-container"
CONTAINER: Final = Flag("container", "The container, if the pod has several.", short="c")
_OWNERS: Final = ("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "Service")
_OPERATORS: Final = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}

Order = Callable[[Object], Any]
"""The sort key of a pod. The first pod is chosen."""


def running_timeout(seconds: float) -> Flag:
    return Flag("pod-running-timeout", "How long to wait for a pod of a workload to exist.", default=seconds)


# ---- containers ----


def containers(pod: Object) -> list[Object]:
    """All containers, in the order in which kubectl lists them."""
    spec = pod["spec"]
    return [each for kind in ("containers", "initContainers", "ephemeralContainers") for each in spec.get(kind) or []]


def container_named(pod: Object, name: str) -> Object | None:
    return next((container for container in containers(pod) if container["name"] == name), None)


def container_to_use(pod: Object, name: str, tell: Callable[[str], None] | None) -> str:
    """The container for a new command: the named one, or the default. Raises CommandError if the pod has ended."""
    phase = pod["status"].get("phase")
    if phase in ("Succeeded", "Failed"):
        raise CommandError(f"cannot exec into a container in a completed pod; current phase is {phase}")
    return name or default_container(pod, tell)


def default_container(pod: Object, tell: Callable[[str], None] | None) -> str:
    """The container that is meant if the user names none. tell: gets a message if there was a choice."""
    name: str = (pod["metadata"].get("annotations") or {}).get(DEFAULT_CONTAINER) or ""
    if name and container_named(pod, name):
        return name
    return first_container(pod, tell)


def first_container(pod: Object, tell: Callable[[str], None] | None) -> str:
    name: str = pod["spec"]["containers"][0]["name"]
    if tell is not None and len(containers(pod)) > 1:
        tell(f'Defaulted container "{name}" out of: {_listed(pod["spec"])}')
    return name


def _listed(spec: Object) -> str:
    kinds = {"containers": "", "ephemeralContainers": " (ephem)", "initContainers": " (init)"}
    return ", ".join(f"{each['name']}{note}" for kind, note in kinds.items() for each in spec.get(kind) or [])


# ---- pods ----


def lookup(session: Session, word: str) -> Item:
    """The object that a word names: `web` is a pod, `deployment/web` is not. Raises CommandError, ApiError."""
    place = places(session, Line(Flags(()), [word if "/" in word else f"pods/{word}"]))[0]
    return Item(place, session.get(place.path()))


def pod_of(session: Session, item: Item, timeout: float) -> Item:
    """The pod itself, or the pod of a workload that is best to run a command in. Raises CommandError, ApiError."""
    if item.object["kind"] == "Pod":
        return item
    found = pods_of(session, item, "attach to", timeout, by_activity)[0]
    return Item(Place(session.kind("pods"), item.place.namespace, found["metadata"]["name"]), found)


def pods_of(session: Session, item: Item, purpose: str, timeout: float, order: Order) -> list[Object]:
    """The pods of a workload or Service, the best one first. Waits until there is one. purpose: for the error message.
    Raises CommandError, ApiError."""
    try:
        selector = selector_of(item.object)
    except ValueError as error:
        version = item.object["apiVersion"].rpartition("/")[2]
        raise CommandError(f"cannot {purpose} *{version}.{item.object['kind']}: {error}") from None
    where = Place(session.kind("pods"), item.place.namespace)
    found = session.get(where.path(), {"labelSelector": selector})
    if found["items"]:
        return sorted(found["items"], key=order)
    changes = session.http.watch(
        where.served.resource,
        where.namespace,
        resource_version=found["metadata"]["resourceVersion"],
        label_selector=selector,
        timeout_seconds=timeout,
    )
    for event in each(changes):
        if event.type in ("ADDED", "MODIFIED"):
            return [event.object]
    raise CommandError("timed out waiting for the condition")


def selector_of(item: Object) -> str:
    """The selector of the pods that belong to an object. Raises ValueError if the object has no pods."""
    kind, spec = item["kind"], item.get("spec") or {}
    if kind not in _OWNERS:
        version = item["apiVersion"].rpartition("/")[2]
        raise ValueError(f"selector for *{version}.{kind} not implemented")
    selector = spec.get("selector") or {}
    if kind == "Service" and not selector:
        raise ValueError(f"invalid service '{item['metadata']['name']}': Service is defined without a selector")
    if kind in ("Service", "ReplicationController"):
        return joined(selector)
    return written(selector)


def written(selector: Mapping[str, Any]) -> str:
    """A LabelSelector in the syntax of -l."""
    parts = [f"{key}={value}" for key, value in (selector.get("matchLabels") or {}).items()]
    for rule in selector.get("matchExpressions") or []:
        parts.append(_OPERATORS[rule["operator"]].format(rule["key"], ",".join(rule.get("values") or [])))
    return ",".join(parts)


# ---- which pod is the best ----


def by_logging(pod: Object) -> tuple[Any, ...]:
    """For logs: a pod that has run for long, and then one that has restarted."""
    restarts, sidecar_restarts = _restarts(pod)
    rank = {"Running": 0, "Unknown": 1, "Pending": 2}.get(_phase(pod), 0)
    ready = _ready_since(pod)
    return _unassigned(pod), rank, ready is None, ready or 0, -restarts, -sidecar_restarts, _created(pod)


def by_activity(pod: Object) -> tuple[Any, ...]:
    """For commands: a pod that has run for long, and then one that has not restarted."""
    rank = {"Running": 0, "Unknown": 1, "Pending": 2}.get(_phase(pod), 2)
    deleted = pod["metadata"].get("deletionTimestamp")
    ready = _ready_since(pod)
    leaving = -_seconds(deleted) if deleted else 0
    return _unassigned(pod), rank, ready is None, bool(deleted), leaving, ready or 0, *_restarts(pod), _created(pod)


def _unassigned(pod: Object) -> bool:
    return not pod["spec"].get("nodeName")


def _phase(pod: Object) -> str:
    phase: str = (pod.get("status") or {}).get("phase") or ""
    return phase


def _created(pod: Object) -> float:
    return _seconds(pod["metadata"]["creationTimestamp"])


def _ready_since(pod: Object) -> float | None:
    for condition in (pod.get("status") or {}).get("conditions") or []:
        if condition["type"] == "Ready" and condition["status"] == "True":
            return _seconds(condition["lastTransitionTime"]) if condition.get("lastTransitionTime") else float("inf")
    return None


def _restarts(pod: Object) -> tuple[int, int]:
    """The highest restart count of a container, and that of a sidecar."""
    status = pod.get("status") or {}
    sidecars = {
        each["name"] for each in pod["spec"].get("initContainers") or [] if each.get("restartPolicy") == "Always"
    }
    main = [each["restartCount"] for each in status.get("containerStatuses") or []]
    beside = [each["restartCount"] for each in status.get("initContainerStatuses") or [] if each["name"] in sidecars]
    return max(main, default=0), max(beside, default=0)


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
