"""The containers of a project, described in the terms of `docker compose ps`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from knarr.cluster.address import bracket_ipv6
from knarr.compose.deployed import Deployed, container_status, is_running
from knarr.compose.lifecycle import is_stopped
from knarr.compose.stored import ONE_OFF, service_of
from knarr.kits.objects import Object, at, has_ended, is_ready, is_terminating, labels_of, name_of
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero


@dataclass(frozen=True, slots=True)
class Container:
    name: str  # the name of the container's pod; empty for a service that has none
    image: str
    service: str
    state: str  # created, running, restarting, removing or exited
    status: str  # the state in words for the user
    node: str = ""
    health: str = ""  # healthy or unhealthy; empty without a check
    exit_code: int = 0
    ports: str = ""


def list_containers(deployed: Deployed, workloads: Sequence[Object], now: float) -> Iterator[Container]:
    """List the containers. A service's `compose run` containers come after its regular ones. Raises ApiError."""
    pods = sorted(deployed.stored.pods(), key=lambda each: (each["metadata"]["creationTimestamp"], name_of(each)))
    services = deployed.stored.own("Service")
    for workload in workloads:
        name = name_of(workload)
        title = deployed.title(name)
        own = [each for each in pods if service_of(each) == name]
        published = [text for each in services if service_of(each) == name for text in _published_ports(each, workload)]
        for pod in own:
            yield _describe(pod, title, [*published, *_host_ports(pod)], now)
        if not own:
            image = workload["spec"]["template"]["spec"]["containers"][0]["image"]
            state, status = ("exited", "Stopped") if is_stopped(workload) else ("created", "No pod yet")
            yield Container("", image, title, state, status)
        yield from (_describe(each, title, [], now) for each in pods if labels_of(each).get(ONE_OFF) == name)


def _describe(pod: Object, title: str, ports: Sequence[str], now: float) -> Container:
    container = pod["spec"]["containers"][0]
    status = container_status(pod)
    ended = at(status, "state", "terminated") or at(status, "lastState", "terminated") or {}
    code = 0 if is_running(pod) else ended.get("exitCode", 0)
    health = ""
    if has_ended(pod):
        state = "exited"
        text = f"Exited ({code}) {_age(ended.get('finishedAt'), now)} ago" if ended else pod["status"]["phase"]
    elif is_terminating(pod):
        state, text = "removing", "Stopping"
    elif is_running(pod):
        state, text = "running", f"Up {_age(at(status, 'state', 'running', 'startedAt'), now)}"
        # Even a pod without a probe is not ready if its node is down.
        if "readinessProbe" in container or not is_ready(pod):
            health = "healthy" if is_ready(pod) else "unhealthy"
            text += " (healthy)" if is_ready(pod) else " (not healthy)"
    elif ended:
        state, text = "restarting", f"Restarting ({code}) {_age(ended.get('finishedAt'), now)} ago"
    else:
        state, text = "created", f"Created ({at(status, 'state', 'waiting', 'reason') or 'Pending'})"
    node = pod["spec"].get("nodeName", "")
    open_ports = ", ".join(ports) if state == "running" else ""
    return Container(name_of(pod), container["image"], title, state, text, node, health, code, open_ports)


def _age(time: str | None, now: float) -> str:
    return duration(max(now - seconds_or_zero(time), 0))


def _published_ports(service: Object, workload: Object) -> Iterator[str]:
    kind = service["spec"]["type"]
    declared = workload["spec"]["template"]["spec"]["containers"][0].get("ports") or ()
    numbers = {each.get("name"): each["containerPort"] for each in declared}
    addresses = [each["ip"] for each in at(service, "status", "loadBalancer", "ingress") or () if "ip" in each]
    prefix = f"{bracket_ipv6(addresses[0])}:" if addresses else ""
    for port in service["spec"]["ports"] if kind != "ClusterIP" else ():
        outside = port["port"] if kind == "LoadBalancer" else port["nodePort"]
        yield f"{prefix}{outside}->{numbers.get(port['targetPort'], port['targetPort'])}/{port['protocol'].lower()}"


def _host_ports(pod: Object) -> Iterator[str]:
    for port in pod["spec"]["containers"][0].get("ports") or ():
        if port.get("hostIP"):
            outside = f"{bracket_ipv6(port['hostIP'])}:{port['hostPort']}"
            yield f"{outside}->{port['containerPort']}/{port['protocol'].lower()}"
