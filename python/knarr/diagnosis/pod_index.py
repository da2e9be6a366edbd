"""A compact index of pods, small enough for a cluster with 100,000 of them."""

import re
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.workloads import container_ports
from knarr.codec import json_dumps
from knarr.conventions.pod_claims import claim_names
from knarr.conventions.pod_needs import Need, pod_needs
from knarr.diagnosis import mounts
from knarr.diagnosis.budget import Budget
from knarr.diagnosis.environment import Address, UnexpandedVariable, read_environment
from knarr.diagnosis.labels import LabelIndex, Labelled
from knarr.kits.objects import at, condition, controller_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.pods import pod_total

_PERIODIC_SECONDS_MAX: Final = 3600  # OOM kills that are farther apart than this are not a crash loop.
_RECOVERY_SECONDS_MIN: Final = 120
_START_UP_SECONDS: Final = 30  # An exit within this time may just mean that a required server is not up yet.
CRASH_LOOP_RESTARTS: Final = 3
#: When a container has run for this many seconds, its node resets the container's failure history.
RECENT_SECONDS: Final = 600
_SOURCE_KINDS: Final = {
    prefix + suffix: kind
    for prefix, kind in (("secret", "Secret"), ("configMap", "ConfigMap"))
    for suffix in ("", "Ref", "KeyRef")
}
_ENVIRONMENT_MAX: Final = 20  # the maximum number of notable environment variables kept per pod
_TOKEN_VOLUME: Final = re.compile(rb"kube-api-access-[a-z0-9]{5}")  # The token volume has a different name in each pod.
_MIRROR: Final = "kubernetes.io/config.mirror"


@dataclass(frozen=True, slots=True)
class Pod:
    """The summary of a listed pod."""

    namespace: str
    name: str
    uid: str
    labels: dict[str, str]
    owner: str  # the uid of the pod's controller
    node: str
    phase: str
    ready: bool
    deleted: bool
    drained: bool  # whether a drain evicts the pod
    ports: tuple[tuple[str, int, str], ...]  # (name, number, protocol)
    host_ports: tuple[tuple[str, int, int, str], ...]  # (hostIP, hostPort, containerPort, protocol)
    probed_ports: frozenset[int]  # the TCP ports that must accept connections for the pod to be ready
    uses_host_network: bool
    address: str  # the pod's first address, or ""
    has_ipv6: bool
    controller: tuple[str, ...]  # apiVersion, kind and name; empty without one
    started: float  # when the pod's oldest running container started, or 0
    is_hollow: bool  # whether the pod lacks real containers
    read_once: tuple[tuple[str, str, bool], ...]  # the result of `_objects_read_once`
    environment: tuple[Address | UnexpandedVariable, ...]
    needs: tuple[Need, ...]
    runs_once: bool  # whether neither the node nor a controller would start the pod again
    claims: tuple[str, ...]
    requests: tuple[tuple[str, int], ...]  # the result of `pod_total`
    size: int  # about how many steps a check takes for the pod
    encoded: bytes  # the whole object as JSON, if it shows any sign of trouble

    @property
    def ended(self) -> bool:
        return self.phase in ("Succeeded", "Failed")

    def stub(self) -> Object:
        """An object with the pod's name and controller."""
        owner = dict(zip(("apiVersion", "kind", "name"), self.controller, strict=False))
        owners = [{**owner, "controller": True}] if owner else []
        metadata = {"namespace": self.namespace, "name": self.name, "ownerReferences": owners}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata}


class _SpecSummary(NamedTuple):
    """The fields of `Pod` that the replicas of a workload share."""

    ports: tuple[tuple[str, int, str], ...]
    host_ports: tuple[tuple[str, int, int, str], ...]
    probed_ports: frozenset[int]
    read_once: tuple[tuple[str, str, bool], ...]
    environment: tuple[Address | UnexpandedVariable, ...]
    needs: tuple[Need, ...]
    requests: tuple[tuple[str, int], ...]
    size: int
    is_suspect: bool  # whether the spec may have a mistake that a ready pod does not show


class PodIndex:
    """The pods of one list. Equal values are stored once."""

    def __init__(self, now: float) -> None:
        self.pods: list[Pod] = []
        self._now = now
        self._last_spec: tuple[bytes, _SpecSummary] | None = None
        self._values: dict[Any, Any] = {}
        self._labels: dict[tuple[tuple[str, str], ...], dict[str, str]] = {}

    def add(self, item: Object) -> Pod:
        metadata, spec, owner = item["metadata"], item["spec"], controller_of(item)
        labels = metadata.get("labels") or {}
        ready = bool(condition(item, "Ready", "True"))
        statuses = at(item, "status", "containerStatuses") or ()
        starts = filter(None, (at(each, "state", "running", "startedAt") for each in statuses))
        shared = self._summarize_spec(item)
        claims = tuple(claim_names(item))
        addresses = [each.get("ip", "") for each in at(item, "status", "podIPs") or ()]
        pod = Pod(
            namespace=self._intern(metadata["namespace"]),
            name=metadata["name"],
            uid=metadata["uid"],
            labels=self._labels.setdefault(tuple(labels.items()), labels),
            owner=self._intern(owner.get("uid", "")),
            node=self._intern(spec.get("nodeName", "")),
            phase=self._intern(at(item, "status", "phase") or ""),
            ready=ready,
            deleted="deletionTimestamp" in metadata,
            drained=owner.get("kind") != "DaemonSet" and _MIRROR not in (metadata.get("annotations") or ()),
            ports=shared.ports,
            host_ports=shared.host_ports,
            probed_ports=shared.probed_ports,
            uses_host_network=bool(spec.get("hostNetwork")),
            address=addresses[0] if addresses else "",
            has_ipv6=any(":" in each for each in addresses),
            controller=self._intern((owner["apiVersion"], owner["kind"], owner["name"]) if owner else ()),
            started=seconds_or_zero(min(starts, default=None)),
            is_hollow=all(each.get("containerID", "hollow:").startswith("hollow:") for each in statuses),
            read_once=shared.read_once,
            environment=shared.environment,
            needs=shared.needs,
            runs_once=spec.get("restartPolicy") == "Never" and owner.get("kind", "Job") == "Job",
            claims=claims,
            requests=shared.requests,
            size=shared.size + len(labels) + len(claims),
            encoded=json_dumps(item) if self._needs_full_check(item, ready, shared) else b"",
        )
        self.pods.append(pod)
        return pod

    def _summarize_spec(self, item: Object) -> _SpecSummary:
        """Summarize a pod's spec. Replicas are adjacent in a list, so the previous summary can usually be reused."""
        spec = item["spec"]
        key = _TOKEN_VOLUME.sub(b"", json_dumps(spec | {"nodeName": "", "affinity": None}))
        if self._last_spec and self._last_spec[0] == key:
            return self._last_spec[1]
        sidecars = (each for each in spec.get("initContainers") or () if each.get("restartPolicy") == "Always")
        containers = [*spec["containers"], *sidecars]
        ports = tuple((each.get("name", ""), each["containerPort"], each["protocol"]) for each in container_ports(item))
        host_ports = tuple(
            (each.get("hostIP", ""), each["hostPort"], each["containerPort"], each["protocol"])
            for container in containers
            for each in container.get("ports") or ()
            if each.get("hostPort")
        )
        read_once = tuple(dict.fromkeys(_objects_read_once(spec, containers)))
        has_odd_volume = bool(mounts.unmounted_claims(spec) or mounts.relative_host_paths(spec))
        summary = _SpecSummary(
            ports=self._intern(ports),
            host_ports=self._intern(host_ports),
            probed_ports=self._intern(frozenset(filter(None, (probed_port(each, "readiness") for each in containers)))),
            read_once=self._intern(read_once),
            environment=self._intern(tuple(islice(read_environment(spec, containers), _ENVIRONMENT_MAX))),
            needs=self._intern(tuple(pod_needs(spec))),
            requests=self._intern(tuple(pod_total(spec, "requests").items())),
            size=len(containers) + len(ports) + len(read_once),
            is_suspect=has_odd_volume or any(named_device_requests(spec)),
        )
        self._last_spec = key, summary
        return summary

    @cached_property
    def by_namespace(self) -> dict[str, list[Pod]]:
        return self._group_by("namespace")

    @cached_property
    def by_node(self) -> dict[str, list[Pod]]:
        return self._group_by("node")

    @cached_property
    def by_owner(self) -> dict[str, list[Pod]]:
        return self._group_by("owner")

    def _group_by(self, field: str) -> dict[str, list[Pod]]:
        groups = defaultdict(list)
        for pod in self.pods:
            groups[getattr(pod, field)].append(pod)
        return dict(groups)

    @cached_property
    def by_claim(self) -> dict[tuple[str, str], list[Pod]]:
        """Pods by namespace and the name of a claim."""
        groups = defaultdict(list)
        for pod in self.pods:
            for claim in dict.fromkeys(pod.claims):
                groups[pod.namespace, claim].append(pod)
        return dict(groups)

    def _intern[T: Hashable](self, value: T) -> T:
        known: T = self._values.setdefault(value, value)
        return known

    def _needs_full_check(self, item: Object, ready: bool, spec: _SpecSummary) -> bool:
        status = item.get("status") or {}
        if "deletionTimestamp" in item["metadata"]:
            return True
        if status.get("phase") == "Succeeded":
            return False
        if not ready or spec.is_suspect or condition(item, "PodResizePending", "True") or unhealthy_devices(item):
            return True
        statuses = (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
        restarted = (each for each in statuses if each.get("restartCount"))
        return any(has_restarted_recently(each, self._now) or is_crash_loop(each, self._now) for each in restarted)


def index_by_labels(budget: Budget, namespace: str, pods: Iterable[Pod]) -> LabelIndex[Pod]:
    return LabelIndex(budget, namespace, (Labelled(pod, pod.labels, pod.size) for pod in pods))


def probed_port(container: Object, probe: str) -> int:
    """The port that a probe connects to; 0 unless the probe connects to the pod's own address."""
    settings = container.get(f"{probe}Probe") or {}
    action = settings.get("httpGet") or settings.get("tcpSocket") or settings.get("grpc")
    if not action or action.get("host"):
        return 0
    named = (each["containerPort"] for each in container.get("ports") or () if each.get("name") == action["port"])
    return int(action["port"] if isinstance(action["port"], int) else next(named, 0))


def _objects_read_once(spec: Object, containers: list[Object]) -> Iterator[tuple[str, str, bool]]:
    """The Secrets and ConfigMaps whose changes do not reach running containers.

    Yields the kind, the name and a flag. The flag is True for a subPath mount, and False for environment variables.
    """
    mounted = set()
    for container in containers:
        mounted |= {each["name"] for each in container.get("volumeMounts") or () if each.get("subPath")}
        for entry in (*(container.get("envFrom") or ()), *(container.get("env") or ())):
            for field, source in (entry.get("valueFrom") or entry).items():
                if field in _SOURCE_KINDS:
                    yield _SOURCE_KINDS[field], source.get("name", ""), False
    for volume in spec.get("volumes") or ():
        for field in _SOURCE_KINDS.keys() & volume if volume["name"] in mounted else ():
            yield _SOURCE_KINDS[field], volume[field].get("secretName") or volume[field].get("name", ""), True


def named_device_requests(spec: Object) -> Iterator[tuple[str, Object]]:
    """Yield (container name, entry) for each `resources.claims` entry that names a request."""
    if not spec.get("resourceClaims"):
        return
    for container in (*(spec.get("initContainers") or ()), *spec["containers"]):
        for reference in at(container, "resources", "claims") or ():
            if reference.get("request"):
                yield container["name"], reference


def unhealthy_devices(pod: Object) -> list[Object]:
    return [
        device
        for container in at(pod, "status", "containerStatuses") or ()
        for allocated in container.get("allocatedResourcesStatus") or ()
        for device in allocated.get("resources") or ()
        if device.get("health") == "Unhealthy"
    ]


def is_crash_loop(status: Object, now: float) -> bool:
    """Whether a running container is in a crash loop, and so is likely to crash again.

    The loop is over when the container has run for twice as long as last time.
    """
    last = at(status, "lastState", "terminated")
    if not last or last.get("reason") in ("RestartingAllContainers", "ContainerStatusUnknown", "Unknown"):
        return False  # These terminations have no timestamps, or come from a reboot.
    ended = seconds_or_zero(last.get("finishedAt"))
    lasted = ended - (seconds_or_zero(last.get("startedAt")) or ended)
    is_oom = last.get("reason") == "OOMKilled"
    if lasted >= (_PERIODIC_SECONDS_MAX if is_oom else RECENT_SECONDS):
        return False
    restarts_min = 2 if is_oom or lasted >= _START_UP_SECONDS else CRASH_LOOP_RESTARTS
    started = seconds_or_zero(at(status, "state", "running", "startedAt")) or ended
    return status.get("restartCount", 0) >= restarts_min and now - started < max(2 * lasted, _RECOVERY_SECONDS_MIN)


def has_restarted_recently(status: Object, now: float) -> bool:
    """Whether a container status shows a recent restart."""
    if not status.get("restartCount"):
        return False
    last = at(status, "lastState", "terminated") or {}
    if last.get("reason") == "RestartingAllContainers":  # This state has no times.
        return now - seconds_or_zero(at(status, "state", "running", "startedAt")) < RECENT_SECONDS
    return now - seconds_or_zero(last.get("finishedAt")) < RECENT_SECONDS
