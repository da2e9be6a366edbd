"""Checks that Services have ready backends."""

from knarr.client.protocol import Object, Resource
from knarr.client.resources import (
    ENDPOINT_SLICES,
    JOBS,
    SERVICES,
)
from knarr.client.workload_resources import workload_resources
from knarr.conventions.faults import Severity, ref_of
from knarr.conventions.workload_kinds import ROLLOUT_KINDS
from knarr.diagnosis.balancer_ports import balancer_addresses
from knarr.diagnosis.blocked_ports import service_policy_causes
from knarr.diagnosis.entrances.backends import SERVICE_NAME, SYSTEM_SERVICES, PortsByKey, ports_by_key
from knarr.diagnosis.inquiry import REACTION_SECONDS, START_SECONDS, Cause, Inquiry, Verdict, only_warnings
from knarr.diagnosis.labels import LabelIndex, Labelled
from knarr.diagnosis.mixed_helm_releases import mixed_helm_release_causes
from knarr.diagnosis.pod_index import Pod, PodIndex
from knarr.diagnosis.ports import port_causes
from knarr.diagnosis.reader import MISSING
from knarr.diagnosis.restarts import safe_restart_hint
from knarr.diagnosis.service_names import external_name_causes
from knarr.diagnosis.stale import stale_causes
from knarr.kits.objects import at, name_of, namespace_of, title
from knarr.kits.text.wording import command, format_count, format_fraction, format_names
from knarr.values import selector_text


def _service_of(endpoint_slice: Object) -> str:
    return str(at(endpoint_slice, "metadata", "labels", SERVICE_NAME))


async def ready_endpoints(inquiry: Inquiry, service: Object) -> int | None:
    """Count the ready endpoints of each address family, and return the highest count."""
    return await inquiry.once(_count_ready_endpoints, namespace_of(service), name_of(service))


async def _count_ready_endpoints(inquiry: Inquiry, namespace: str, name: str) -> int | None:
    slices = await inquiry.reader.grouped(ENDPOINT_SLICES, namespace, _service_of, name, f"{SERVICE_NAME}={name}")
    if slices is None:
        return None
    families = {each["addressType"] for each in slices}
    return max((sum(each["ready"] for each in slices if each["addressType"] == kind) for kind in families), default=0)


async def check_service(inquiry: Inquiry, service: Object) -> Verdict:
    spec, where = service["spec"], ref_of(service)
    if spec.get("type") == "ExternalName":
        summary = f"it is a DNS alias of {spec['externalName']}, which was not looked up"
        return Verdict(summary, await external_name_causes(inquiry, service), conclusive=False)
    causes = await _load_balancer_causes(inquiry, service)
    ready = await ready_endpoints(inquiry, service)
    summary = "its endpoints cannot be read" if ready is None else f"it has {format_count(ready, 'ready endpoint')}"
    if not spec.get("selector"):
        if (where.namespace, where.name) in SYSTEM_SERVICES:
            return Verdict(summary, causes, conclusive=bool(ready))
        if ready == 0:
            text, hint = f"{title(service)} has no ready endpoint", "give it a selector, or an EndpointSlice"
            severity = _severity_by_age(inquiry, service)
            causes.append(inquiry.cause(severity, "NoEndpoints", text, where, "it has no selector", hint=hint))
        return Verdict(summary, causes)
    found = await inquiry.reader.pods(where.namespace, {"matchLabels": spec["selector"]})
    pods = [pod for pod in found or () if not pod.ended]
    if found is not None and not pods:
        return Verdict("it selects no pod", causes + await _missing_pods_causes(inquiry, service, found))
    causes += await _ipv6_causes(inquiry, service, pods) + await port_causes(inquiry, service, pods)
    causes += await service_policy_causes(inquiry, service) + await mixed_helm_release_causes(inquiry, service, pods)
    causes += await inquiry.causes_of_pods(pod for pod in pods if not pod.ready) + await stale_causes(inquiry, pods)
    if ready == 0 and only_warnings(causes):
        severity = "error" if found is None else "progressing"
        hint = "" if found is None else "its pods are ready; if this lasts, check that the controllers run"
        text = f"{title(service)} has no ready endpoint"
        causes.append(inquiry.cause(severity, "NoEndpoints", text, where, hint=hint))
    if pods:
        summary = format_fraction(sum(pod.ready for pod in pods), len(pods), "selected pod", "ready")
    if any(each.object.kind == "NetworkPolicy" for each in causes):
        summary += ", but a policy blocks connections"
    return Verdict(summary if causes or inquiry.may_connect else f"{summary} (no connection was tried)", causes)


async def _ipv6_causes(inquiry: Inquiry, service: Object, pods: list[Pod]) -> list[Cause]:
    """The causes for an IPv6 Service whose ready pods lack an IPv6 address."""
    ready = [pod for pod in pods if pod.ready and not pod.deleted]
    lacking = [pod for pod in ready if not pod.has_ipv6]
    if not lacking or "IPv6" not in (service["spec"].get("ipFamilies") or ()):
        return []
    are_all = len(lacking) == len(ready)
    text = f"{title(service)} has IPv6, but {'none' if are_all else 'only some'} of its ready pods have an IPv6 address"
    evidence = f"only IPv4: {format_names((pod.name for pod in lacking), total=len(lacking))}"
    hint = await safe_restart_hint(
        inquiry, lacking[0], "create the pods again if they are older than the cluster's IPv6"
    )
    hint += command("; also see knarr why node/{}", lacking[0].node)
    if lacking[0].uses_host_network:
        hint = f"they use the addresses of their hosts: give node {lacking[0].node} an IPv6 address"
    return [
        inquiry.cause("error" if are_all else "warning", "NoIPv6Address", text, ref_of(service), evidence, hint=hint)
    ]


async def _missing_pods_causes(inquiry: Inquiry, service: Object, ended: list[Pod]) -> list[Cause]:
    """Explain a Service without pods: either its workload lacks them, or the selector is wrong."""
    where, selector = ref_of(service), {"matchLabels": service["spec"]["selector"]}
    indexes = [
        await inquiry.once(_index_workloads, each, where.namespace) for each in workload_resources(ROLLOUT_KINDS)
    ]
    if workloads := [item for index in indexes for item in index.selected(selector)]:
        return await _workload_causes(inquiry, service, min(workloads, key=_is_scaled_to_zero))
    # A headless Service for a Job only provides DNS names while the Job's pods run. So having no pods is not a fault.
    if service["spec"].get("clusterIP") == "None":
        jobs = await inquiry.once(_index_workloads, JOBS, where.namespace)
        if jobs.selected(selector):
            return []
    if ended:
        text, evidence = f"{title(service)} selects only pods that have ended", format_names(pod.name for pod in ended)
        return [inquiry.cause("error", "NoEndpoints", text, where, evidence, hint="create them again")]
    index = await inquiry.reader.all_pods(where.namespace) or PodIndex(inquiry.now)
    pods = inquiry.reader.pods_by_labels(index, where.namespace)
    details, guess = [], ""
    for key, value in selector["matchLabels"].items():
        if not (values := pods.values(key)):
            details.append(f"no pod in the namespace has the label {key}")
        elif not pods.has(key, value):
            labels = format_names((f"{key}={each}" for each in values), total=len(values))
            details.append(f"the pods in the namespace have {labels}")
            guess = guess or inquiry.guess(where.namespace, value, values)
    text = f"the selector {selector_text(selector)} of {title(service)} matches no pod"
    details = details or ["each label is on some pod, but no pod has all of them"]
    hint = f"correct the selector or the pods' labels{guess}"
    severity = "error" if guess else _severity_by_age(inquiry, service)
    return [inquiry.cause(severity, "SelectorMismatch", text, where, *details, hint=hint)]


def _is_scaled_to_zero(workload: Object) -> bool:
    """Whether a workload is meant to have no pods."""
    return bool(workload["spec"].get("replicas", at(workload, "status", "desiredNumberScheduled")) == 0)


async def _workload_causes(inquiry: Inquiry, service: Object, workload: Object) -> list[Cause]:
    """Explain a Service that selects the template of a workload, but no pod."""
    verdict = await inquiry.check(workload)
    if not only_warnings(verdict.causes):
        return list(verdict.causes)
    text, evidence = f"{title(service)} has no pods", f"it selects those of {title(workload)}"
    evidence += f": {verdict.summary}" if verdict.summary else ""
    severity: Severity = "error"
    if _is_scaled_to_zero(workload):
        severity = "warning"
    elif verdict.summary and await inquiry.reader.pods(namespace_of(workload), workload["spec"]["selector"]) == []:
        severity = "progressing"  # The workload's status does not show yet that its last pod is gone.
    hint = "scale it up when it should serve again" if workload["spec"].get("replicas") == 0 else ""
    return [inquiry.cause(severity, "NoEndpoints", text, ref_of(service), evidence, hint=hint)]


def _severity_by_age(inquiry: Inquiry, service: Object) -> Severity:
    """The severity of a Service's fault. A new Service is only `progressing`, because backends often follow later."""
    return inquiry.severity(service["metadata"]["creationTimestamp"], REACTION_SECONDS, "error")


async def _index_workloads(inquiry: Inquiry, resource: Resource, namespace: str) -> LabelIndex[Object]:
    """The workloads of a kind, by the labels of their pods."""
    entries = []
    for item in await inquiry.reader.objects(resource, namespace) or ():
        labels = at(item, "spec", "template", "metadata", "labels") or {}
        entries.append(Labelled(item, labels, len(labels)))
    return LabelIndex(inquiry.reader.budget, namespace, entries)


async def has_port(inquiry: Inquiry, service: Object, port: int | str | None) -> bool:
    """Whether a Service has a port with this number or name."""
    return port in await inquiry.once(_port_numbers_and_names, namespace_of(service), name_of(service))


async def _port_numbers_and_names(inquiry: Inquiry, namespace: str, name: str) -> PortsByKey:
    service = await inquiry.reader.get(SERVICES, name, namespace)
    return ports_by_key(service) if service else {}


async def _load_balancer_causes(inquiry: Inquiry, service: Object) -> list[Cause]:
    if service["spec"].get("type") != "LoadBalancer":
        return []
    has_address = bool(at(service, "status", "loadBalancer", "ingress"))
    closed = [str(each["port"]) for each in service["spec"].get("ports") or () if not balancer_addresses(service, each)]
    if has_address and not closed:
        return []
    failure = next((each for each in await inquiry.reader.events(service) if each.warning), None)
    severity = (
        "error" if failure else inquiry.severity(service["metadata"]["creationTimestamp"], START_SECONDS, "error")
    )
    evidence = f"{inquiry.ago(failure.time)}: {failure.message}" if failure else ""
    hint = "check that a load balancer controller serves it"
    if failure:
        hint = "if its port or address is taken, choose another; type NodePort needs no load balancer"
    text = f"{title(service)} has no external address"
    if has_address:
        text += f" for port {format_names(closed)}"
    return [inquiry.cause(severity, "NoLoadBalancer", text, ref_of(service), evidence, hint=hint)]


async def backend_causes(inquiry: Inquiry, namespace: str, name: str, port: int | str | None, use: str) -> list[Cause]:
    """Diagnose a Service that another object sends requests to. `use` describes that object."""
    service = await inquiry.reader.get(SERVICES, name, namespace)
    if service is None:
        return []
    if service is MISSING:
        hint = f"create it in namespace {namespace}, or correct the name"
        return [inquiry.missing(SERVICES, name, namespace, use, hint=hint)]
    ports = service["spec"].get("ports") or ()
    if service["spec"].get("type") != "ExternalName" and not await has_port(inquiry, service, port):
        known = (f"{each['port']} ({each['name']})" if each.get("name") else str(each["port"]) for each in ports)
        evidence = f"its ports are {format_names(known, total=len(ports))}" if ports else ""
        text = f"{title(service)} has no port {port}"
        return [
            inquiry.cause("error", "MissingPort", text, ref_of(service), use, evidence, hint="use one of its ports")
        ]
    # Restore the severity of softened causes: a Service that gets requests is needed, even if its owner is healthy.
    return [
        each.origin if each.origin and each.severity == "warning" else each
        for each in (await inquiry.check(service)).causes
    ]
