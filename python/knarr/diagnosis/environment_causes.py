"""Warns of environment variables that cannot work.

Ready pods are checked too, because many programs connect to a server only when they first need it.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import DEPLOYMENTS, SERVICES, STATEFUL_SETS
from knarr.conventions.faults import ref_of
from knarr.diagnosis.environment import DOCKER_HOST, LOOPBACK_HOSTS, Address, UnexpandedVariable
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.ports import describe_listeners
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import title
from knarr.kits.text.wording import command, format_names

LOCALHOST_HINT: Final = "localhost is the pod itself: use the name of the other server's Service as the host"
NO_SERVICE_HINT: Final = (
    "create a Service of that name for the server; unlike in Compose, only Services have names in DNS"
)
DOCKER_HOST_EVIDENCE: Final = f"only Docker defines the name {DOCKER_HOST}"
DOCKER_HOST_HINT: Final = "use the host's address; a variable gets that of its node from the fieldRef status.hostIP"
_PORTS_MAX: Final = 100  # the maximum number of ports per Service
#: The evidence and the hint for each kind of `UnexpandedVariable`.
_UNFILLED: Final = {
    "shell": (
        "it has the form $NAME or ${NAME}; unlike Compose, nothing takes values from your shell or from .env",
        "write the value, take it from a Secret with valueFrom, or write $(NAME) for an earlier variable of `env`",
    ),
    "path": ("a value cannot extend a variable of the image", "write all the directories, also those of the image"),
    "later": ("its $(NAME) names a variable that is defined after it", "define the other variable first"),
    "undefined": (
        "its $(NAME) names no earlier variable of `env`; those of the image do not count",
        "define the other variable before it, or write the value",
    ),
}


class _Warning(NamedTuple):
    reason: str
    clause: str  # what is wrong with the variable
    evidence: str
    hint: str


async def environment_causes(inquiry: Inquiry, pods: Iterable[Pod]) -> list[Cause]:
    causes: dict[Cause, None] = {}
    for pod in pods:
        if pod.environment and not pod.deleted and not pod.ended:
            causes.update(dict.fromkeys(await inquiry.isolated(ref_of(pod.stub()), _causes_of_pod(inquiry, pod))))
    return list(causes)


async def _causes_of_pod(inquiry: Inquiry, pod: Pod) -> list[Cause]:
    causes = []
    warning: _Warning | None
    for entry in pod.environment:
        if isinstance(entry, UnexpandedVariable):
            warning = _Warning("UnfilledVariable", "has a reference that is not filled in", *_UNFILLED[entry.kind])
        elif entry.host == DOCKER_HOST:
            warning = _Warning("DockerHostAddress", f"names {DOCKER_HOST}", DOCKER_HOST_EVIDENCE, DOCKER_HOST_HINT)
        elif entry.host in LOOPBACK_HOSTS:
            warning = await _localhost_warning(inquiry, pod, entry)
        else:
            warning = await _remote_host_warning(inquiry, pod, entry)
        if warning:
            reason, clause, evidence, hint = warning
            text = f"the variable {entry.variable} of container {entry.container} {clause}"
            cause = inquiry.cause("warning", reason, text, await inquiry.workload_of(pod.stub()), evidence, hint=hint)
            cause.affected.append(ref_of(pod.stub()))
            causes.append(cause)
    return causes


async def _localhost_warning(inquiry: Inquiry, pod: Pod, entry: Address) -> _Warning | None:
    """The warning for an address that leads to the pod itself.

    Such an address is correct if the server runs in the same pod. Only the pod's listening sockets can show that.
    """
    if not entry.is_database or not pod.ready or inquiry.now - pod.started < REACTION_SECONDS:
        return None
    facts = await inquiry.nodes.facts(pod)
    if facts.listeners is None or facts.redirects or entry.possible_ports & {each.port for each in facts.listeners}:
        return None
    clause = f"names {entry.host}, but no such server runs in its pod"
    return _Warning("LocalhostAddress", clause, describe_listeners(pod, facts.listeners), LOCALHOST_HINT)


async def _remote_host_warning(inquiry: Inquiry, pod: Pod, entry: Address) -> _Warning | None:
    service = await inquiry.reader.get(SERVICES, entry.host, pod.namespace, optional=True)
    if service is not MISSING:
        return _missing_port_warning(service, entry) if service else None
    # Warn only if a workload has this name. Otherwise the name may be a host outside the cluster.
    for resource in (DEPLOYMENTS, STATEFUL_SETS):
        workload = await inquiry.reader.get(resource, entry.host, pod.namespace, optional=True)
        if workload and ref_to(resource, entry.host, pod.namespace) != await inquiry.workload_of(pod.stub()):
            evidence = f"{title(workload)} exists, but only a Service gives its pods a name"
            return _Warning(
                "NoServiceForHost", f"names the host {entry.host}, which has no Service", evidence, NO_SERVICE_HINT
            )
    return None


def _missing_port_warning(service: Object, entry: Address) -> _Warning | None:
    spec = service["spec"]
    ports = spec.get("ports") or ()
    if not entry.port or spec.get("type") == "ExternalName" or spec.get("clusterIP") == "None":
        return None
    if len(ports) > _PORTS_MAX or any(each["port"] == entry.port for each in ports):
        return None
    evidence = f"its ports are {format_names(str(each['port']) for each in ports)}"
    edit = command("knarr edit service/{} -n {}", entry.host, service["metadata"]["namespace"])
    hint = f"use the Service's port, not the container's, or add that port: {edit}"
    return _Warning("PortNotInService", f"needs port {entry.port}, which {title(service)} lacks", evidence, hint)
