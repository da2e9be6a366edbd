"""Checks that Services and Ingresses have ready backends. No connection is tried."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Object
from knarr.client.resources import (
    DAEMON_SETS,
    DEPLOYMENTS,
    ENDPOINT_SLICES,
    INGRESS_CLASSES,
    SECRETS,
    SERVICES,
    STATEFUL_SETS,
)
from knarr.diagnosis.inquiry import REACTION_SECONDS, START_SECONDS, Cause, Inquiry, Verdict, has_error, only_warnings
from knarr.diagnosis.objects import at, name_of, namespace_of, ref_of, title
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.reader import MISSING
from knarr.diagnosis.report import Severity
from knarr.diagnosis.wording import format_count, format_fraction, format_names
from knarr.pods import selects
from knarr.values import selector_text

_SERVICE_NAME: Final = "kubernetes.io/service-name"
#: These have no endpoints if the API server has a loopback address, or if each node serves DNS itself.
_SYSTEM_SERVICES: Final = (("default", "kubernetes"), ("kube-system", "kube-dns"))


def _service_of(endpoint_slice: Object) -> str:
    return str(at(endpoint_slice, "metadata", "labels", _SERVICE_NAME))


async def ready_endpoints(inquiry: Inquiry, service: Object) -> int | None:
    """The number of ready endpoints in the address family that has the most."""
    name = name_of(service)
    slices = await inquiry.reader.grouped(
        ENDPOINT_SLICES, namespace_of(service), _service_of, name, f"{_SERVICE_NAME}={name}"
    )
    if slices is None:
        return None
    families = {each["addressType"] for each in slices}
    return max((sum(each["ready"] for each in slices if each["addressType"] == kind) for kind in families), default=0)


async def check_service(inquiry: Inquiry, service: Object) -> Verdict:
    spec, where = service["spec"], ref_of(service)
    if spec.get("type") == "ExternalName":
        return Verdict(f"it is a DNS alias of {spec['externalName']}, which was not looked up", conclusive=False)
    causes = await _load_balancer_causes(inquiry, service)
    ready = await ready_endpoints(inquiry, service)
    summary = "its endpoints cannot be read" if ready is None else f"it has {format_count(ready, 'ready endpoint')}"
    if not spec.get("selector"):
        if (where.namespace, where.name) in _SYSTEM_SERVICES:
            return Verdict(summary, causes, conclusive=bool(ready))
        if ready == 0:
            text, hint = f"{title(service)} has no ready endpoint", "give it a selector, or an EndpointSlice"
            causes.append(inquiry.cause("error", "NoEndpoints", text, where, "it has no selector", hint=hint))
        return Verdict(summary, causes)
    found = await inquiry.reader.pods(where.namespace, {"matchLabels": spec["selector"]})
    pods = [pod for pod in found or () if not pod.ended]
    if found is not None and not pods:
        return Verdict("it selects no pod", causes + await _missing_pods_causes(inquiry, service, found))
    causes += _port_causes(inquiry, service, pods) + await inquiry.causes_of_pods(pod for pod in pods if not pod.ready)
    if ready == 0 and only_warnings(causes):
        severity: Severity = "error" if found is None else "progressing"
        hint = "" if found is None else "its pods are ready; if this lasts, check that the controllers run"
        text = f"{title(service)} has no ready endpoint"
        causes.append(inquiry.cause(severity, "NoEndpoints", text, where, hint=hint))
    if pods:
        summary = format_fraction(sum(pod.ready for pod in pods), len(pods), "selected pod", "ready")
    return Verdict(summary if causes else f"{summary} (no connection was tried)", causes)


async def _missing_pods_causes(inquiry: Inquiry, service: Object, ended: list[Pod]) -> list[Cause]:
    """Explain a Service without pods: either its workload lacks them, or the selector is wrong."""
    where, selector = ref_of(service), {"matchLabels": service["spec"]["selector"]}
    for resource in (DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS):
        for item in await inquiry.reader.objects(resource, where.namespace) or ():
            if selects(selector, at(item, "spec", "template", "metadata", "labels")):
                verdict = await inquiry.check(item)
                if not only_warnings(verdict.causes):
                    return list(verdict.causes)
                text, evidence = f"{title(service)} has no pods", f"it selects those of {title(item)}"
                evidence += f": {verdict.summary}" if verdict.summary else ""
                hint = "scale it up" if item["spec"].get("replicas") == 0 else ""
                return [inquiry.cause("error", "NoEndpoints", text, where, evidence, hint=hint)]
    if ended:
        text, evidence = f"{title(service)} selects only pods that have ended", format_names(pod.name for pod in ended)
        return [inquiry.cause("error", "NoEndpoints", text, where, evidence, hint="create them again")]
    pods, details, guess = await inquiry.reader.pods(where.namespace, {}) or (), [], ""
    for key, value in selector["matchLabels"].items():
        values = sorted({pod.labels[key] for pod in pods if key in pod.labels})
        if not values:
            details.append(f"no pod in the namespace has the label {key}")
        elif value not in values:
            details.append(f"the pods in the namespace have {format_names(f'{key}={each}' for each in values)}")
            guess = guess or did_you_mean(value, values)
    text = f"the selector {selector_text(selector)} of {title(service)} matches no pod"
    details = details or ["each label is on some pod, but no pod has all of them"]
    hint = f"correct the selector or the pods' labels{guess}"
    return [inquiry.cause("error", "SelectorMismatch", text, where, *details, hint=hint)]


def _port_causes(inquiry: Inquiry, service: Object, pods: list[Pod]) -> list[Cause]:
    """Check the target ports. An undeclared named port is an error, but an undeclared number may still work."""
    declared = sorted({port for pod in pods for port in pod.ports})
    ports = [f"{number}/{protocol}{f' ({name})' if name else ''}" for name, number, protocol in declared]
    evidence = f"its pods declare {format_names(ports)}" if ports else "its pods declare no ports"
    causes = []
    for port in service["spec"].get("ports") or () if pods else ():
        target, protocol = port["targetPort"], port["protocol"]
        if any(target in each[:2] and protocol == each[2] for each in declared):
            continue
        text = f"{title(service)} sends port {port['port']}/{protocol} to port {target}, which no pod declares"
        if isinstance(target, str):
            hint = "correct targetPort, or give a containerPort this name"
            causes.append(inquiry.cause("error", "PortMismatch", text, ref_of(service), evidence, hint=hint))
        elif declared and service["spec"].get("clusterIP") != "None":
            hint = "correct targetPort; if the pods do listen there, add it to their ports"
            causes.append(inquiry.cause("unknown", "PortMismatch", text, ref_of(service), evidence, hint=hint))
    return causes


async def _load_balancer_causes(inquiry: Inquiry, service: Object) -> list[Cause]:
    if service["spec"].get("type") != "LoadBalancer" or at(service, "status", "loadBalancer", "ingress"):
        return []
    failure = next((each for each in await inquiry.reader.events(service) if each.warning), None)
    severity = (
        "error" if failure else inquiry.severity(service["metadata"]["creationTimestamp"], START_SECONDS, "error")
    )
    evidence = f"{inquiry.ago(failure.time)}: {failure.message}" if failure else ""
    hint = "correct what its controller reports" if failure else "check that a load balancer controller serves it"
    text = f"{title(service)} has no external address"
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
    if service["spec"].get("type") != "ExternalName" and all(
        port not in (each["port"], each.get("name")) for each in ports
    ):
        known = [f"{each['port']} ({each['name']})" if each.get("name") else str(each["port"]) for each in ports]
        evidence, text = f"its ports are {format_names(known)}" if known else "", f"{title(service)} has no port {port}"
        return [
            inquiry.cause("error", "MissingPort", text, ref_of(service), use, evidence, hint="use one of its ports")
        ]
    return list((await inquiry.check(service)).causes)


async def check_ingress(inquiry: Inquiry, ingress: Object) -> Verdict:
    spec, namespace, causes = ingress["spec"], namespace_of(ingress), []
    for route, backend in _backends(spec):
        port = at(backend, "port", "number") or at(backend, "port", "name")
        causes += await backend_causes(
            inquiry, namespace, backend["name"], port, f"{title(ingress)} sends {route} to it"
        )
    for name in (each["secretName"] for each in spec.get("tls") or () if each.get("secretName")):
        if await inquiry.reader.get(SECRETS, name, namespace, metadata=True) is MISSING:
            evidence, hint = f"{title(ingress)} takes its certificate from it", "create it, or see why it is not issued"
            causes.append(inquiry.missing(SECRETS, name, namespace, evidence, hint=hint))
    summary = "not all of its routes work" if has_error(causes) else "it has no address"
    if addresses := at(ingress, "status", "loadBalancer", "ingress"):
        if not has_error(causes):
            summary = (
                f"it has the address {format_names(each.get('ip') or each.get('hostname', '') for each in addresses)}"
            )
        return Verdict(summary if causes else f"{summary} (no request was sent)", causes)
    evidence = "it names no IngressClass"
    if name := spec.get("ingressClassName"):
        is_missing = await inquiry.reader.get(INGRESS_CLASSES, name) is MISSING
        evidence = f"its IngressClass {name} does not exist" if is_missing else f"its IngressClass is {name}"
    severity = inquiry.severity(ingress["metadata"]["creationTimestamp"], REACTION_SECONDS)
    text = f"no ingress controller has given {title(ingress)} an address"
    hint = "check that one runs for its class; some work without publishing an address"
    return Verdict(summary, [*causes, inquiry.cause(severity, "NoAddress", text, ref_of(ingress), evidence, hint=hint)])


def _backends(spec: Object) -> Iterator[tuple[str, Object]]:
    if default := at(spec, "defaultBackend", "service"):
        yield "unmatched requests", default
    for rule in spec.get("rules") or ():
        for path in at(rule, "http", "paths") or ():
            if backend := at(path, "backend", "service"):
                yield f"{rule.get('host', '')}{path.get('path') or '/'}", backend
