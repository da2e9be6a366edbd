"""Common code of the controllers for Endpoints and EndpointSlices: which pods of a Service are endpoints, and with
which ports.

Source: kubernetes `pkg/controller/util/endpoint/controller_utils.go`, `k8s.io/endpointslice` `utils.go`.
"""

import json
import socket
from datetime import datetime, timedelta
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.controllers.runtime.cached import Tracker, core_lens
from knarr.controllers.runtime.declare import ObjectRow, Views

TRIGGER_TIME: Final = "endpoints.kubernetes.io/last-change-trigger-time"
SERVICE_NAME_LABEL: Final = "kubernetes.io/service-name"
MANAGED_BY_LABEL: Final = "endpointslice.kubernetes.io/managed-by"
HEADLESS_LABEL: Final = "service.kubernetes.io/headless"
# Each write stores a whole object, and sends it to every kube-proxy. So a large Service pauses after its writes, and
# the changes of that time share the next ones. This rate is 20 full slices a second, kube-controller-manager's default.
_ENDPOINTS_PER_SECOND: Final = 2000
_PAUSE_SECONDS_MAX: Final = 0.5  # The pause counts towards the age of Services on the nodes.
_PORT_SETS_MAX: Final = 256  # Each pod may have other port numbers, so their cache needs a limit.


class Service(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    selector: Annotated[dict[str, str] | None, "spec.selector"]
    ports: Annotated[list[dict[str, Any]] | None, "spec.ports"]
    type: Annotated[str | None, "spec.type"]
    cluster_ip: Annotated[str | None, "spec.clusterIP"]
    families: Annotated[list[str] | None, "spec.ipFamilies"]
    publishes_not_ready: Annotated[bool | None, "spec.publishNotReadyAddresses"]
    distribution: Annotated[str | None, "spec.trafficDistribution"]
    topology_mode: Annotated[str | None, "metadata.annotations['service.kubernetes.io/topology-mode']"]
    topology_hints: Annotated[str | None, "metadata.annotations['service.kubernetes.io/topology-aware-hints']"]

    @property
    def topology_aware(self) -> bool:
        """Whether topology-aware routing is enabled. The older annotation takes precedence."""
        return (self.topology_mode if self.topology_hints is None else self.topology_hints) in ("Auto", "auto")

    @property
    def headless(self) -> bool:
        return self.cluster_ip == "None"


class Pod(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    node: Annotated[str | None, "spec.nodeName"]
    hostname: Annotated[str | None, "spec.hostname"]
    subdomain: Annotated[str | None, "spec.subdomain"]
    containers: Annotated[list[dict[str, Any]] | None, "spec.containers"]
    init_containers: Annotated[list[dict[str, Any]] | None, "spec.initContainers"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_since: Annotated[str | None, "status.conditions[type=Ready].lastTransitionTime"]
    ips: Annotated[list[dict[str, str]] | None, "status.podIPs"]

    @property
    def is_ready(self) -> bool:
        return self.ready == "True"

    def address(self, family: str) -> str:
        """The pod's first address of a family in canonical form, "" if it has none."""
        is_ipv6 = family == "IPv6"
        for each in self.ips or ():
            text = each.get("ip", "")
            if ":" in text:
                text = _canonical(text)
            if text and (":" in text) == is_ipv6:
                return text
        return ""


def _canonical(ipv6: str) -> str:
    """The canonical form of an IPv6 address. An IPv4-mapped address becomes IPv4.

    This function is ten times as fast as the module ipaddress.
    """
    try:
        text = socket.inet_ntop(socket.AF_INET6, socket.inet_pton(socket.AF_INET6, ipv6))
    except OSError, ValueError:
        return ipv6
    return text.removeprefix("::ffff:") if "." in text else text


POD_FIELDS = (
    "metadata.labels",
    "metadata.deletionTimestamp",
    "spec.nodeName",
    "status.phase",
    "status.conditions[type=Ready].status",
    "status.podIPs",
)


class ServicePods:
    """Follows the pods of one version of a Service, and paces the Service's writes."""

    def __init__(self, service: Service) -> None:
        self.service = service._replace(revision=0)
        self.ports = PortEncoder(service)
        self._tracker = Tracker()
        self._trigger_time = service.created or ""
        self._paused_until: datetime | None = None

    def follows(self, service: Service) -> bool:
        """Whether all fields of the Service that affect its endpoints are unchanged."""
        return self.service == service._replace(revision=0)

    def changes(self, views: Views) -> tuple[list[Pod], list[str]]:
        """Returns the new or changed pods that have an address and have not ended, and the uids of the other pods that
        have changed or are no longer selected."""
        selector = {"matchLabels": self.service.selector}
        changed, gone = self._tracker.selected_changes(core_lens(views, Pod), selector, self.service.namespace)
        pods = []
        for pod in changed:
            if pod.ips and pod.phase not in ("Succeeded", "Failed"):
                pods.append(pod)
                self._trigger_time = max(self._trigger_time, pod.ready_since or "")
            else:
                gone.append(pod.uid)
        return pods, gone

    def trigger_time_annotation(self) -> Object:
        """The annotation with the time of the change that caused this write. Proxies use it to measure their delay."""
        return {TRIGGER_TIME: self._trigger_time} if self._trigger_time else {}

    def pause(self, now: datetime, endpoints_written: int) -> None:
        seconds = min(endpoints_written / _ENDPOINTS_PER_SECOND, _PAUSE_SECONDS_MAX)
        self._paused_until = now + timedelta(seconds=seconds)

    def seconds_paused(self, now: datetime) -> float:
        """How much longer the next reconcile must wait. A clock that was set back ends the pause."""
        left = (self._paused_until - now).total_seconds() if self._paused_until else 0.0
        return left if 0 < left <= _PAUSE_SECONDS_MAX else 0.0


class PortEncoder:
    """Encodes each pod's endpoint ports for one Service as JSON. Results are cached by port numbers."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._targets = {(port.get("targetPort"), port.get("protocol", "TCP")) for port in service.ports or []}
        self._texts: dict[frozenset[tuple[tuple[str, str], int]], str] = {}

    def of(self, pod: Pod) -> str:
        sidecars = [container for container in pod.init_containers or [] if container.get("restartPolicy") == "Always"]
        numbers: dict[tuple[str, str], int] = {}
        for container in [*(pod.containers or []), *sidecars]:
            for port in container.get("ports") or []:
                if (name := (port.get("name", ""), port.get("protocol", "TCP"))) in self._targets:
                    numbers.setdefault(name, int(port["containerPort"]))
        if (key := frozenset(numbers.items())) not in self._texts:
            if len(self._texts) >= _PORT_SETS_MAX:
                self._texts.clear()
            self._texts[key] = json.dumps(_resolve_ports(self._service, numbers))
        return self._texts[key]


def _resolve_ports(service: Service, numbers: dict[tuple[str, str], int]) -> list[Object]:
    """The endpoint ports of a pod. `numbers` maps name and protocol to its port numbers."""
    ports = []
    for declared in service.ports or []:
        target = declared.get("targetPort") or declared.get("port") or 0
        number = target if isinstance(target, int) else numbers.get((target, declared.get("protocol", "TCP")))
        if number is None:
            continue
        port: Object = {"name": declared.get("name", ""), "protocol": declared.get("protocol", "TCP"), "port": number}
        if declared.get("appProtocol"):
            port["appProtocol"] = declared["appProtocol"]
        ports.append(port)
    return ports


def target_ref(namespace: str, name: str, uid: str) -> Object:
    return {"kind": "Pod", "namespace": namespace, "name": name, "uid": uid}


def dns_hostname(pod: Pod, service: Service) -> str:
    """The pod's host name in the DNS names of the service, "" for none."""
    return pod.hostname if pod.hostname and pod.subdomain == service.name else ""


def ports_key(ports: list[Object] | None) -> frozenset[tuple[Any, ...]]:
    """A key for comparing lists of slice ports, which ignores their order and explicit defaults."""
    return frozenset(
        (port.get("name") or "", port.get("protocol") or "TCP", port.get("port"), port.get("appProtocol") or "")
        for port in ports or ()
    )
