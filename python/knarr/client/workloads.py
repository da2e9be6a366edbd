"""Chooses the pod, container and port that `deployment/web` or `service/web` stands for.

Source: kubectl `pkg/polymorphichelpers`, `pkg/util/podutils`, `pkg/cmd/util/podcmd`, `pkg/util/service_port.go`.
"""

import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from knarr.client.dead_ends import why_no_pod_comes
from knarr.client.errors import ApiError, Expired, InputError
from knarr.client.http import HttpClient
from knarr.client.outages import RETRY_SECONDS, is_outage, retry_read
from knarr.client.protocol import Object, Resource
from knarr.client.resources import PODS
from knarr.client.watch import watch_changes
from knarr.client.workload_resources import workload_resources
from knarr.conventions.workload_kinds import SELECTOR_KINDS
from knarr.kits.objects import labels_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.values import selector_text

#: The annotation that names the container to use if the user names none.
DEFAULT_CONTAINER: Final = "kubectl.kubernetes.io/default-container"

#: While a command waits for a pod, it looks this often whether one can still come.
_RECHECK_SECONDS: Final = 2.0

PodSortKey = Callable[[Object], Any]
"""The sort key of a pod. The first pod is chosen."""


# ---- containers ----


def all_containers(pod: Object) -> list[Object]:
    """All containers, in the order in which kubectl lists them."""
    spec = pod["spec"]
    return [each for kind in ("containers", "initContainers", "ephemeralContainers") for each in spec.get(kind) or []]


def container_named(pod: Object, name: str) -> Object | None:
    return next((container for container in all_containers(pod) if container["name"] == name), None)


def default_container(pod: Object, notify: Callable[[str], None] | None) -> str:
    """The container to use if the user names none. `notify` gets a message if the pod has several."""
    name: str = (pod["metadata"].get("annotations") or {}).get(DEFAULT_CONTAINER) or ""
    if name and container_named(pod, name):
        return name
    return first_container(pod, notify)


def first_container(pod: Object, notify: Callable[[str], None] | None) -> str:
    name: str = pod["spec"]["containers"][0]["name"]
    if notify is not None and len(all_containers(pod)) > 1:
        notify(f'Defaulted container "{name}" out of: {format_containers(pod["spec"])}')
    return name


def format_containers(spec: Object) -> str:
    kinds = {"containers": "", "ephemeralContainers": " (ephem)", "initContainers": " (init)"}
    return ", ".join(f"{each['name']}{note}" for kind, note in kinds.items() for each in spec.get(kind) or [])


# ---- ports ----


def target_port(service: Object, number: int, pod: Object) -> int:
    """The container's port behind a port of a Service. Raises InputError."""
    for port in service["spec"].get("ports") or []:
        if port["port"] != number:
            continue
        target = port.get("targetPort") or number
        if service["spec"].get("clusterIP") == "None":
            return number
        return target if isinstance(target, int) else container_port(pod, target)
    raise InputError(f"Service {service['metadata']['name']} does not have a service port {number}")


def container_port(pod: Object, name: str) -> int:
    for port in container_ports(pod):
        if port.get("name", "") == name:
            return int(port["containerPort"])
    raise InputError(f"Pod '{pod['metadata']['name']}' does not have a named port '{name}'")


def container_ports(pod: Object) -> Iterator[Object]:
    for kind in ("containers", "initContainers"):
        for container in pod["spec"].get(kind) or []:
            yield from container.get("ports") or []


# ---- pods ----


class NoPod(Exception):
    """A workload or Service has no pod, and will not get one. The message follows the name of `owner`."""

    def __init__(self, why: str, owner: Object) -> None:
        super().__init__(why, owner)
        self.why = why
        self.owner = owner  # in its last state


async def pods_of_owner(
    http: HttpClient, resource: Resource, owner: Object, order: PodSortKey, seconds: float
) -> list[Object]:
    """The pods of a workload or Service, the best one first. Waits for a pod while one can come.

    Returns [] if the time runs out. Raises NoPod, InputError if the object has no selector, and ApiError.
    """
    deadline = time.monotonic() + seconds
    selector = selector_of(owner)
    namespace, name = owner["metadata"]["namespace"], owner["metadata"]["name"]
    list_pods = partial(http.list, PODS, namespace, label_selector=selector)
    listed = await retry_read(http.wire, list_pods, deadline)
    while not listed["items"]:
        if why := await _why_no_backend(http, owner) if owner["kind"] == "Service" else why_no_pod_comes(owner):
            raise NoPod(why, owner)
        revision = listed["metadata"]["resourceVersion"]
        recheck_at = min(deadline, time.monotonic() + _RECHECK_SECONDS)
        try:
            async for event in watch_changes(http, PODS, namespace, revision, labels=selector, deadline=recheck_at):
                if event.type != "DELETED":
                    return [event.object]
        except ApiError as error:  # A restarted server may lack the changes since the list. Then list again.
            if not isinstance(error, Expired) and not is_outage(error):
                raise
            await http.wire.sleep(RETRY_SECONDS)
        if time.monotonic() >= deadline:
            return []
        # Read the owner first. Otherwise a Job could get its pod and finish after the list.
        owner = await retry_read(http.wire, partial(http.get, resource, name, namespace), deadline)
        listed = await retry_read(http.wire, list_pods, deadline)
    return sorted(listed["items"], key=order)


async def _why_no_backend(http: HttpClient, service: Object) -> str:
    """Why a Service will not get a pod: it selects some workloads, and none of them will get one."""
    selector = service["spec"]["selector"]
    reasons = []
    for resource in workload_resources(SELECTOR_KINDS):
        try:
            listed = await http.list(resource, service["metadata"]["namespace"])
        except ApiError:  # Without this knowledge a pod may still come, so the caller goes on waiting.
            return ""
        for workload in listed["items"]:
            if selector.items() <= labels_of(workload["spec"].get("template")).items():
                if not (why := why_no_pod_comes({**workload, "kind": resource.kind})):
                    return ""
                reasons.append(f"selects {resource.kind} {workload['metadata']['name']}, which {why}")
    return next(iter(reasons), "")


def selector_of(item: Object) -> str:
    """The selector of the pods that belong to an object. Raises InputError if the object has no pods."""
    kind, spec = item["kind"], item.get("spec") or {}
    if kind not in (*SELECTOR_KINDS, "Service"):
        version = item["apiVersion"].rpartition("/")[2]
        raise InputError(f"selector for *{version}.{kind} not implemented")
    selector = spec.get("selector") or {}
    if kind == "Service" and not selector:
        raise InputError(f"invalid service '{item['metadata']['name']}': Service is defined without a selector")
    if kind in ("Service", "ReplicationController"):
        return selector_text({"matchLabels": selector})
    return selector_text(selector)


# ---- ranking pods ----


def logs_sort_key(pod: Object) -> tuple[Any, ...]:
    """The order for logs: prefers long-running pods, then those that have restarted."""
    restarts, sidecar_restarts = _max_restart_counts(pod)
    ready, created = _ready_since(pod), seconds_or_zero(pod["metadata"]["creationTimestamp"])
    return _startup_rank(pod, other_phases=0), ready or 0, -restarts, -sidecar_restarts, created


def exec_sort_key(pod: Object) -> tuple[Any, ...]:
    """The order for commands: prefers long-running pods, then those that have not restarted."""
    deleted = pod["metadata"].get("deletionTimestamp")
    deletion_rank = (True, -seconds_or_zero(deleted)) if deleted else (False, 0)
    ready, created = _ready_since(pod), seconds_or_zero(pod["metadata"]["creationTimestamp"])
    return _startup_rank(pod, other_phases=2), deletion_rank, ready or 0, *_max_restart_counts(pod), created


def _startup_rank(pod: Object, other_phases: int) -> tuple[bool, int, bool]:
    """A sort key that prefers scheduled pods, then running pods, then ready pods."""
    phase = (pod.get("status") or {}).get("phase") or ""
    phase_rank = {"Running": 0, "Unknown": 1, "Pending": 2}.get(phase, other_phases)
    return not pod["spec"].get("nodeName"), phase_rank, _ready_since(pod) is None


def _ready_since(pod: Object) -> float | None:
    for condition in (pod.get("status") or {}).get("conditions") or []:
        if condition["type"] == "Ready" and condition["status"] == "True":
            since = condition.get("lastTransitionTime")
            return seconds_or_zero(since) if since else float("inf")
    return None


def _max_restart_counts(pod: Object) -> tuple[int, int]:
    """The highest restart count among the containers, and the highest among the sidecars."""
    status = pod.get("status") or {}
    sidecars = {
        each["name"] for each in pod["spec"].get("initContainers") or [] if each.get("restartPolicy") == "Always"
    }
    main = [each["restartCount"] for each in status.get("containerStatuses") or []]
    sidecar_counts = [
        each["restartCount"] for each in status.get("initContainerStatuses") or [] if each["name"] in sidecars
    ]
    return max(main, default=0), max(sidecar_counts, default=0)
