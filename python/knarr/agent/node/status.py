"""Registers the Node and updates its status.

Source: Kubernetes, pkg/kubelet/kubelet_node_status.go, pkg/kubelet/nodestatus/setters.go.
"""

import asyncio
import logging
import platform
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from knarr.client import AlreadyExists, ApiError, Invalid, NotFound
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Client
from knarr.client.resources import NODES
from knarr.conventions.image_space import UNUSED_IMAGES
from knarr.conventions.node_readiness import BEYOND_SHARE, LARGEST_CLAIMS, NO_POD_NETWORK, PODS_CANNOT_START
from knarr.conventions.planned_stops import STOPPED_AT
from knarr.conventions.shared_settings import settings_annotation
from knarr.kits.api_level import KUBERNETES
from knarr.kits.objects import condition_status, resource_version_of
from knarr.kits.system.user_namespace import is_in_user_namespace
from knarr.kits.tasks import Latch, TaskFailure, TaskHealth, report_healthy
from knarr.kits.ticks import until_tick
from knarr.network.pod_routes import node_link
from knarr.network.pod_routes.pod_ranges import FOLLOWS_RANGES_ANNOTATION

from ..config import AgentConfig
from ..devices.plugins import RESOURCES_ANNOTATION
from ..errors import AgentError
from ..host import cni
from ..host.files import read_or_empty
from ..pods.observed import timestamp
from ..runtime import Image, Runtime, RuntimeCallError, RuntimeInfo
from . import cloud
from .addresses import NodeAddresses, addresses_patch
from .conflicts import Conflicts
from .duplicate import duplicate_node_error, foreign_address, is_lease_being_renewed
from .fault_reports import FaultReports, critical_first
from .features import DECLARED_FEATURES, runtime_handlers, without_features
from .image_status import MORE_IMAGES_ANNOTATION, listed_images, more_loaded_images
from .lease import Heartbeat
from .machine import allocatable, capacity, extended_resources_patch, measure
from .pressure import BEYOND_SHARE_REASON, DISK_PRESSURE, MEMORY_PRESSURE, PID_PRESSURE
from .runtime_status import RuntimeStatusReader
from .used_ports import ANNOTATION

log = logging.getLogger(__name__)

START_TASK = "pod-start"
VOLUMES_ANNOTATION = "knarr.dev/volumes"
"""This annotation names the directory for volumes of the class `local-path`."""
STATUS_PERIOD_SECONDS = 10.0
REPORT_PERIOD_SECONDS = 300.0
"""An unchanged status is reported again after five minutes. The Lease serves as the heartbeat."""
FEATURES_PERIOD_SECONDS = 30.0
"""While masters drop the declared features during an upgrade, the node offers them again this often."""
NOT_READY_POLL_SECONDS = 0.2
TASKS_FAILING = "TasksFailing"
STATUS_TASK = "node-status"
FAILURES_SHOWN_MAX, REASON_LENGTH_MAX = 10, 500
NOT_READY_TAINT = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def _read_stripped(path: str) -> str:
    return read_or_empty(path).strip()


def node_info(runtime: RuntimeInfo) -> dict[str, Any]:
    release = dict(line.split("=", 1) for line in _read_stripped("/etc/os-release").splitlines() if "=" in line)
    machine_id = _read_stripped("/etc/machine-id")
    return {
        "machineID": machine_id,
        "systemUUID": _read_stripped("/sys/class/dmi/id/product_uuid") or machine_id,
        "bootID": _read_stripped("/proc/sys/kernel/random/boot_id"),
        "kernelVersion": platform.release(),
        "osImage": release.get("PRETTY_NAME", "Linux").strip('"'),
        "containerRuntimeVersion": f"{runtime.name}://{runtime.version}",
        "kubeletVersion": f"v{KUBERNETES}",
        "kubeProxyVersion": "",
        "operatingSystem": "linux",
        "architecture": architecture(),
        "runningInUserNamespace": is_in_user_namespace(),
    }


def architecture() -> str:
    return _ARCHITECTURES.get(platform.machine(), platform.machine())


def labels(config: AgentConfig) -> dict[str, str]:
    base = {
        "kubernetes.io/hostname": config.node_name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": architecture(),
        "beta.kubernetes.io/os": "linux",
        "beta.kubernetes.io/arch": architecture(),
    }
    return base | dict(config.labels)


def conditions(
    pressures: Collection[str],
    not_ready: str,
    beyond_disk_share: Collection[str] = (),
    largest_claims: str = "",
    unused_images: str = "",
) -> list[dict[str, str]]:
    """Return kubelet's four conditions, without times. `not_ready` is why pods cannot run here, or ""."""
    states = {
        MEMORY_PRESSURE: ("False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
        DISK_PRESSURE: ("False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        PID_PRESSURE: ("False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        "Ready": ("True", "KubeletReady", "kubelet is posting ready status"),
    }
    if MEMORY_PRESSURE in pressures:
        states[MEMORY_PRESSURE] = "True", "KubeletHasInsufficientMemory", "kubelet has insufficient memory available"
    details = (unused_images and UNUSED_IMAGES + unused_images) + (largest_claims and LARGEST_CLAIMS + largest_claims)
    namespaces = BEYOND_SHARE + ", ".join(beyond_disk_share)
    if DISK_PRESSURE in pressures:
        text = f"kubelet has disk pressure, and {namespaces}" if beyond_disk_share else "kubelet has disk pressure"
        states[DISK_PRESSURE] = "True", "KubeletHasDiskPressure", text + details
    elif beyond_disk_share:
        text = f"the disk is nearly full, and {namespaces}"
        states[DISK_PRESSURE] = "False", BEYOND_SHARE_REASON, text + details
    if PID_PRESSURE in pressures:
        states[PID_PRESSURE] = "True", "KubeletHasInsufficientPID", "kubelet has insufficient PID available"
    if not_ready:
        states["Ready"] = "False", "KubeletNotReady", not_ready
    return [
        {"type": kind, "status": status, "reason": reason, "message": message}
        for kind, (status, reason, message) in states.items()
    ]


def describe_failures(failures: Mapping[str, TaskFailure]) -> str:
    """Format the failed tasks for a condition's message, critical tasks first."""
    names = critical_first(failures)
    shown = [f"{name}: {failures[name].reason[:REASON_LENGTH_MAX]}" for name in names[:FAILURES_SHOWN_MAX]]
    if len(names) > len(shown):
        shown.append(f"and {len(names) - len(shown)} more")
    return "; ".join(shown)


def tasks_condition(failures: Mapping[str, TaskFailure]) -> dict[str, str]:
    return {
        "type": TASKS_FAILING,
        "status": str(bool(failures)),
        "reason": "TaskFailed" if failures else "TasksRunning",
        "message": describe_failures(failures) or "all background tasks are running",
    }


def with_timestamps(
    fresh: list[dict[str, str]], old: list[dict[str, Any]], now: str, heartbeat: bool
) -> list[dict[str, Any]]:
    """Add times to the conditions. lastTransitionTime is updated if the status has changed. lastHeartbeatTime is
    updated if a heartbeat is due or the condition has changed."""
    before = {c["type"]: c for c in old}
    made = []
    for condition in fresh:
        last = before.get(condition["type"], {})
        same = last.get("status") == condition["status"]
        unchanged = same and last.get("reason") == condition["reason"] and last.get("message") == condition["message"]
        made.append(
            {
                **condition,
                "lastTransitionTime": last["lastTransitionTime"] if same else now,
                "lastHeartbeatTime": last["lastHeartbeatTime"] if unchanged and not heartbeat else now,
            }
        )
    return made


def pod_cidrs(node: Mapping[str, Any]) -> tuple[str, ...]:
    """The ranges of pod addresses that are assigned to a Node."""
    spec = node.get("spec") or {}
    return tuple(spec.get("podCIDRs") or ([spec["podCIDR"]] if spec.get("podCIDR") else []))


class NodeStatus:
    """Maintains the Node object. The node registers while the runtime is still starting, to get its pod CIDR early."""

    def __init__(
        self,
        client: Client,
        config: AgentConfig,
        configured_cidrs: Callable[[], Collection[str]],
        *,
        runtime: asyncio.Future[Runtime] | None = None,
        pressures: Callable[[], Collection[str]] = tuple,
        beyond_disk_share: Callable[[], Collection[str]] = tuple,
        largest_claims: Callable[[], str] = str,
        unused_images: Callable[[], str] = str,
        used_ports: Callable[[], str] = str,
        device_amounts: Callable[[], Mapping[str, tuple[int, int]]] = dict,
        cni_problem: Callable[[], str] = str,
        runtime_responses: Callable[[], int] = int,
    ) -> None:
        self._client, self._config, self._configured_cidrs = client, config, configured_cidrs
        self._runtime, self._pressures, self._used_ports = runtime, pressures, used_ports
        self._beyond_disk_share, self._largest_claims = beyond_disk_share, largest_claims
        self._unused_images = unused_images
        self._cni_problem = cni_problem
        self._runtime_status = RuntimeStatusReader(runtime_responses)
        self._device_amounts = device_amounts
        self._update_due = Latch()
        self.health = TaskHealth(self.request_update)
        self.conflicts = Conflicts(self.request_update)
        self.faults = FaultReports(self.request_update)
        self.addresses = NodeAddresses(config)
        self.shutting_down = False
        self._loaded: Mapping[str, str] = {}
        # A recreated Node requests the previous pod CIDRs, because running pods still have addresses from them.
        self._previous_cidrs = cni.ranges(config.cni_dir / "net.d") if config.own_network else ()
        self._link: str | None = None
        self._deleted = False
        # The STOPPED_AT annotation as found at registration. Only this value is cleared when the node becomes Ready,
        # because a later value announces the next stop.
        self._stopped_at = ""
        self._reported_at = self._features_due = 0.0
        # For each status field: the value that was last sent, and the value that the server stored. The two can differ,
        # because the server rewrites quantities and omits empty lists. Such a difference must not cause another write.
        self._written: dict[str, tuple[object, object]] = {}
        self.node: dict[str, Any] = {}
        self.ready = asyncio.Event()
        self.registered = asyncio.Event()
        self.machine = measure(config.data_dir)
        self.heartbeat = Heartbeat(config, lambda: "" if self._deleted else self.node["metadata"]["uid"])
        self.displaced = asyncio.Event()
        self.displacement: AgentError | None = None

    @property
    def runtime(self) -> Runtime | None:
        return self._runtime.result() if self._runtime is not None and self._runtime.done() else None

    async def watch(self, client: Client, listeners: Collection[Callable[[dict[str, Any]], None]]) -> None:
        """Watch the Node for changes by other clients, and pass each change to the listeners."""

        def on_change(event: str, node: dict[str, Any], _before: object) -> None:
            if event == "DELETED":
                self.on_deleted()
                return
            for listener in (self.on_update, *listeners):
                listener(node)

        selector = f"metadata.name={self._config.node_name}"
        await Informer(client, NODES, ObjectSink(on_change), field_selector=selector).run()

    def _network_problem(self) -> str:
        if not self._config.builtin_network or self._configured_cidrs():
            problem = self._cni_problem()
            return problem and f"container runtime network not ready: {problem}"
        if self.pod_ranges():
            return "container runtime network not ready: the pod network is not configured yet"
        why = "no pod CIDR is left for this node" if self.lacks_pod_cidr() else "the node has no pod CIDR yet"
        return f"container runtime network not ready: {why}"

    def allocatable(self) -> Mapping[str, str]:
        return allocatable(self.machine, self._config)

    def on_update(self, node: dict[str, Any]) -> None:
        """Keep this revision of the Node, unless a newer one is known."""
        if resource_version_of(node) >= resource_version_of(self.node):
            if pod_cidrs(self.node) not in ((), pod_cidrs(node)):
                self.request_update()  # With an IPv6 range, the node reports its IPv6 address.
            self.node = node
            self._deleted = False

    async def _patch_status(self, body: dict[str, Any]) -> dict[str, Any]:
        """Patch the status, and return the Node. Also cache that Node, unless a newer revision arrived meanwhile."""
        before = self.node
        response = await self._client.patch(NODES, self._config.node_name, body, type="strategic", subresource="status")
        if self.node is before or resource_version_of(response) >= resource_version_of(self.node):
            self.node = response
        return response

    def on_deleted(self) -> None:
        """Record that the Node was deleted. The agent does not register it again until it restarts."""
        if not self._deleted:
            log.warning("the Node was deleted; restart the agent to register it again")
        self._deleted = True

    def pod_ranges(self) -> tuple[str, ...]:
        """Return the configured pod CIDR or, if there is none, the CIDRs assigned to the Node."""
        return (self._config.pod_cidr,) if self._config.pod_cidr else pod_cidrs(self.node)

    def lacks_pod_cidr(self) -> bool:
        """Whether the cluster had no range of pod addresses left for this node."""
        return self._config.own_network and self.registered.is_set() and not self.pod_ranges()

    async def read(self) -> None:
        """Read the Node from the API. On an error, keep the cached revision."""
        try:
            self.on_update(await self._client.get(NODES, self._config.node_name))
        except ApiError as error:
            log.warning("could not read the Node", extra={"error": error})

    async def _build_status(self, heartbeat: bool) -> dict[str, Any]:
        config = self._config
        self.machine = measure(config.data_dir, self.machine)
        self._refresh_addresses()
        not_ready = self._network_problem()
        images: Sequence[Image] = ()
        info = RuntimeInfo("unknown", "unknown", ready=False)
        if self.runtime is None:
            not_ready = "container runtime is down: it is starting"
        else:
            try:
                info, images = await self._runtime_status.read(self.runtime)
                if not info.ready:
                    not_ready = f"container runtime is not ready: {info.message}"
                elif not info.network_ready and not not_ready:
                    not_ready = f"container runtime network not ready: {info.message}"
            except RuntimeCallError as error:
                not_ready = f"container runtime is down: {error}"
        awaits_add_on = bool(not_ready) and info.ready and "pod-network" in config.settings.disable
        known = (self.node.get("status") or {}).get("nodeInfo")
        described = node_info(info)
        if info.name == "unknown" and known:
            described = known | {"kubeletVersion": described["kubeletVersion"]}
        status: dict[str, Any] = {
            "capacity": capacity(self.machine, config.settings.max_pods),
            "allocatable": {**self.allocatable(), **extended_resources_patch(self.node.get("status") or {})},
            "addresses": self.addresses.status(),
            "nodeInfo": described,
            "declaredFeatures": sorted(DECLARED_FEATURES),
            "conditions": self._conditions(not_ready, heartbeat, awaits_add_on),
            "images": listed_images(images, self._loaded),
        }
        if cloud.owns_addresses(config, self.node):
            del status["addresses"]
        for resource, amounts in self._device_amounts().items():
            status["capacity"][resource], status["allocatable"][resource] = map(str, amounts)
        if info.name != "unknown":
            status["runtimeHandlers"] = runtime_handlers(info) or None
        if config.port:
            status["daemonEndpoints"] = {"kubeletEndpoint": {"Port": config.port}}
        return status

    def _refresh_addresses(self) -> None:
        ranges = self.pod_ranges()
        self.addresses.refresh(ranges, self.node)
        lost = f"new pods get no IPv6 address: {self.addresses.ipv6_problem}"
        self.health.set("ipv6", None if self.addresses.usable(ranges) == ranges else TaskFailure(lost, critical=False))

    def _agent_problem(self) -> str:
        """Why the agent itself cannot run pods, or ""."""
        if self.shutting_down:
            return "node is shutting down"
        return describe_failures({name: each for name, each in self.health.failures.items() if each.critical})

    def _conditions(self, runtime_problem: str, heartbeat: bool, awaits_add_on: bool = False) -> list[dict[str, Any]]:
        old = (self.node.get("status") or {}).get("conditions") or []
        not_ready = "; ".join(filter(None, (self._agent_problem(), runtime_problem)))
        pressures = self._pressures()
        disk_facts = self._beyond_disk_share(), self._largest_claims(), self._unused_images()
        fresh = conditions(pressures, not_ready, *disk_facts)
        self.faults.describe_conditions(DISK_PRESSURE in pressures, *disk_facts, critical_first(self.health.failures))
        critical = [name for name, each in self.health.failures.items() if each.critical]
        if critical == [START_TASK] and not (runtime_problem or self.shutting_down):
            fresh[-1]["reason"] = PODS_CANNOT_START
        elif awaits_add_on:
            fresh[-1]["reason"] = NO_POD_NETWORK
        # Add TasksFailing only once a task has failed, so that a healthy node has exactly kubelet's conditions.
        if self.health.failures or any(c["type"] == TASKS_FAILING for c in old):
            fresh.insert(-1, tasks_condition(self.health.failures))
        return with_timestamps(fresh, old, timestamp(time.time_ns()) or "", heartbeat)

    async def report_problem(self) -> None:
        """Report NotReady for a shutdown or a failed task. This writes only the faults, and measures nothing."""
        status = {"conditions": self._conditions("", heartbeat=False)}
        try:
            await self._patch_status({"status": status, "metadata": self.faults.metadata_patch(self.node)})
        except ApiError as error:
            log.warning("could not update the node status", extra={"error": error})

    def set_link(self, annotation: str) -> None:
        if annotation != self._link:
            self._link = annotation
            self.request_update()

    def request_update(self) -> None:
        self._update_due.set()

    @property
    def loaded(self) -> Collection[str]:
        """The names of the images from `knarr image load` that this node has."""
        return self._loaded.keys()

    async def report_loaded_images(self, references: Mapping[str, str]) -> None:
        """Report the images that the cluster loaded onto this node. `references` maps tags to names with digests."""
        if references != self._loaded:
            self._loaded = references
            try:
                await self._report(heartbeat=False)
            except ApiError as error:  # The next status update includes the images.
                log.warning("could not update the node status", extra={"error": error})

    async def register(self) -> None:
        """Create the Node, or adopt it if it already exists. Waits for the server as long as necessary."""
        while True:
            try:
                await self._register()
                self.registered.set()
                return
            except ApiError as error:
                log.warning("could not register the node", extra={"error": error})
                if self._previous_cidrs and isinstance(error, Invalid):
                    self._previous_cidrs = self._previous_cidrs[:-1]  # Another node may have taken one of the CIDRs.
                    continue
                await asyncio.sleep(1.0)

    async def _register(self) -> None:
        config = self._config
        annotations = {VOLUMES_ANNOTATION: str(config.volumes_dir.resolve()), FOLLOWS_RANGES_ANNOTATION: "true"}
        self._refresh_addresses()
        annotations |= self.addresses.annotations() | settings_annotation(config.shared_settings)
        try:
            self.node = await self._client.get(NODES, config.node_name)
        except NotFound:
            status = await self._build_status(heartbeat=True)
            body: dict[str, Any] = {
                "apiVersion": "v1",
                "kind": "Node",
                "metadata": {
                    "name": config.node_name,
                    "labels": labels(config),
                    "annotations": {
                        "volumes.kubernetes.io/controller-managed-attach-detach": "true",
                        **annotations,
                        **cloud.annotations_patch(config, {}),
                    },
                },
                "status": status,
            }
            spec: dict[str, Any] = {"taints": [dict(taint) for taint in config.taints]}
            if not _is_ready(status):
                spec["taints"].append(NOT_READY_TAINT)
            body["spec"] = spec | self._cidr_spec() | cloud.spec_patch(config, {})
            try:
                self.node = await self._client.create(NODES, body)
                self._record_written(status, self.node)
                if self.runtime is not None:
                    self._mark_reported(status)
                return
            except AlreadyExists:
                self.node = await self._client.get(NODES, config.node_name)
        await self._stop_if_duplicate(is_starting=True)
        self._stopped_at = self._annotations.get(STOPPED_AT, "")
        wanted = labels(config)
        have = self.node["metadata"].get("labels") or {}
        patch: dict[str, Any] = {}
        annotated = self.node["metadata"].get("annotations") or {}
        if any(have.get(k) != v for k, v in wanted.items()) or not annotations.items() <= annotated.items():
            patch["metadata"] = {"labels": wanted, "annotations": annotations}
        if self._previous_cidrs and not pod_cidrs(self.node):
            patch["spec"] = self._cidr_spec()
        if identity := cloud.spec_patch(config, self.node):
            patch.setdefault("spec", {}).update(identity)
        if patch:
            self.node = await self._client.patch(NODES, config.node_name, patch)

    async def _stop_if_duplicate(self, is_starting: bool = False) -> None:
        """If another host runs as this node, set `displaced` and never return.

        That is the case if the Node has the other host's address, and that host renews the Lease.
        """
        name, own = self._config.node_name, self._config.node_ip
        if not (other := foreign_address(self.node, own)):
            return
        async with self.heartbeat.exclusively():
            if await is_lease_being_renewed(self._client, name, own if is_starting else ""):
                self.displacement = duplicate_node_error(name, other)
                self.displaced.set()
                await asyncio.Event().wait()

    def _cidr_spec(self) -> dict[str, Any]:
        cidrs = self._previous_cidrs
        return {"podCIDR": cidrs[0], "podCIDRs": list(cidrs)} if cidrs else {}

    async def report_first_status(self) -> None:
        """Report the node's status after the runtime has started, unless the registration has already reported it."""
        while not self._reported_at:
            try:
                await self._report(heartbeat=True)
            except ApiError as error:
                log.warning("could not update the node status", extra={"error": error})
                await asyncio.sleep(1.0)

    def _mark_reported(self, status: dict[str, Any]) -> None:
        self._reported_at = time.monotonic()
        if _is_ready(status):
            self.ready.set()
        else:
            self.ready.clear()

    async def _report(self, heartbeat: bool) -> None:
        if self._reported_at:
            await self._stop_if_duplicate()
        lacks_features = "declaredFeatures" not in (self.node.get("status") or {})
        if lacks_features and time.monotonic() >= self._features_due:
            self._features_due, heartbeat = time.monotonic() + FEATURES_PERIOD_SECONDS, True
        due = heartbeat or time.monotonic() - self._reported_at > REPORT_PERIOD_SECONDS
        status = await self._build_status(due)
        if lacks_features and not due:
            status = without_features(status)
        old = self.node.get("status") or {}
        patch = {field: value for field, value in status.items() if old.get(field) != value}
        if not due:
            patch = {
                field: value for field, value in patch.items() if self._written.get(field) != (value, old.get(field))
            }
        if not due and _has_conditions(old.get("conditions") or [], status["conditions"]):
            patch.pop("conditions", None)
        if "addresses" in patch:
            patch["addresses"] = addresses_patch(old.get("addresses") or (), patch["addresses"])
        metadata = self.conflicts.metadata_patch(self.node["metadata"])
        for field, entries in self.faults.metadata_patch(self.node).items():
            metadata.setdefault(field, {}).update(entries)
        if _is_ready(status) and self._stopped_at and self._stopped_at == self._annotations.get(STOPPED_AT):
            metadata.setdefault("annotations", {})[STOPPED_AT] = None
        if not (support := self.addresses.annotations()).items() <= self._annotations.items():
            metadata.setdefault("annotations", {}).update(support)
        if (ports := self._used_ports()) != self._annotations[ANNOTATION]:
            metadata.setdefault("annotations", {})[ANNOTATION] = ports
        if provided := cloud.annotations_patch(self._config, self.node):
            metadata.setdefault("annotations", {}).update(provided)
        if (resources := ",".join(sorted(self._device_amounts()))) != self._annotations.get(RESOURCES_ANNOTATION, ""):
            metadata.setdefault("annotations", {})[RESOURCES_ANNOTATION] = resources
        more_images = more_loaded_images(status["images"], self._loaded)
        if more_images != self._annotations.get(MORE_IMAGES_ANNOTATION, ""):
            metadata.setdefault("annotations", {})[MORE_IMAGES_ANNOTATION] = more_images or None
        # Other nodes' routes depend on the link annotation, so keep its old value until this agent has read the link.
        is_link_known = self._link is not None or not self._config.own_network
        if is_link_known and self._link != self._annotations.get(node_link.ANNOTATION):
            metadata.setdefault("annotations", {})[node_link.ANNOTATION] = self._link
        more = {"metadata": metadata} if metadata else {}
        if not (due or patch or more):
            return
        if patch or more:
            response = await self._patch_status({"status": patch, **more})
            self._record_written({field: status[field] for field in patch}, response)
        self._mark_reported(status)

    def _record_written(self, sent: Mapping[str, Any], node: Mapping[str, Any]) -> None:
        stored = node.get("status") or {}
        self._written |= {field: (value, stored.get(field)) for field, value in sent.items()}

    @property
    def _annotations(self) -> dict[str, str]:
        """The Node's annotations. The annotation of the used ports defaults to an empty string."""
        return {ANNOTATION: "", **(self.node["metadata"].get("annotations") or {})}

    async def run_status(self) -> None:
        """Check the machine regularly, and more often while the node is not ready."""
        if STATUS_TASK in self.health.failures:
            await self.report_problem()
            self.request_update()
        delay = NOT_READY_POLL_SECONDS
        while True:
            # Without a pod CIDR, write the Node in every round: each write retries the allocation.
            lacks_cidr = self.lacks_pod_cidr()
            soon = not self.ready.is_set() and not lacks_cidr and not self._deleted and not self._agent_problem()
            was_woken = await self._update_due.wait(delay if soon else until_tick(STATUS_PERIOD_SECONDS))
            # Poll less often over time, because a node may stay NotReady for hours.
            delay = min(delay * 1.1, STATUS_PERIOD_SECONDS) if soon and not was_woken else NOT_READY_POLL_SECONDS
            try:
                await self._report(heartbeat=lacks_cidr)
                report_healthy()
            except NotFound:
                self.on_deleted()
            except ApiError as error:
                log.warning("could not update the node status", extra={"error": error})
                await asyncio.sleep(STATUS_PERIOD_SECONDS)


def _has_conditions(current: list[dict[str, Any]], wanted: list[dict[str, Any]]) -> bool:
    by_type = {c["type"]: c for c in current}
    return all(by_type.get(c["type"]) == c for c in wanted)


def _is_ready(status: Mapping[str, Any]) -> bool:
    return condition_status(status["conditions"], "Ready") == "True"
