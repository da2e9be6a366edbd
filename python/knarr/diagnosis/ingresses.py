"""Checks that an Ingress has a controller, its certificates, and a working backend for each route."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import islice
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import INGRESS_CLASSES, SECRETS, SERVICES
from knarr.conventions.faults import ref_of
from knarr.diagnosis import traefik_rules
from knarr.diagnosis.blocked_ports import route_policy_causes
from knarr.diagnosis.certificates import certificate_causes, merge_with_renewal_failure, name_causes
from knarr.diagnosis.entrances.routes import CLASS_ANNOTATION, ingress_paths
from knarr.diagnosis.entrances.rows import Backend
from knarr.diagnosis.ingress_ports import host_port_causes
from knarr.diagnosis.inquiry import REACTION_SECONDS, START_SECONDS, Cause, Inquiry, Verdict, has_error
from knarr.diagnosis.reader import MISSING
from knarr.diagnosis.route_faults import (
    ACME,
    FAULTS_MAX,
    Fault,
    acme_faults,
    is_covered,
    is_route_reason,
    secrets_of,
    tls_host_faults,
    wants_certificate,
)
from knarr.diagnosis.route_reports import TRAEFIK, TRAEFIK_DOWN, fault_causes, is_traefik_unready, reported_faults
from knarr.diagnosis.services import backend_causes, ready_endpoints
from knarr.kits.objects import at, name_of, namespace_of, title
from knarr.kits.text.wording import format_names

_ENABLE_HINT: Final = (
    "install an ingress controller; on a master of knarr: sudo knarr ingress enable (docs/guides/ingress.md)"
)
_CERTIFICATE_REASONS: Final = ("AcmeWithoutTls", "CertificateFailed", "InvalidCertificate", "TlsHostMismatch")


async def check_ingress(inquiry: Inquiry, ingress: Object) -> Verdict:
    faults = await _faults(inquiry, ingress)
    routes, harmless = await backend_route_causes(inquiry, ingress, _backends(ingress))
    routes += await fault_causes(inquiry, ingress, (each for each in faults if each.reason not in _CERTIFICATE_REASONS))
    if _class_of(ingress) == TRAEFIK:
        routes += await host_port_causes(inquiry, ingress)
    certificates = await _certificate_causes(inquiry, ingress, faults)
    causes = routes + certificates
    # If the whole namespace is examined, the checks of the Services report these causes.
    if not inquiry.reader.covers(namespace_of(ingress)):
        causes += [replace(each, severity="warning") for each in harmless]
    if addresses := at(ingress, "status", "loadBalancer", "ingress"):
        summary = f"it has the address {format_names(each.get('ip') or each.get('hostname', '') for each in addresses)}"
    else:
        summary = "it has no address"
        if not any(each.reason in (TRAEFIK_DOWN.reason, "UnknownClass") for each in faults):
            causes.append(await _address_cause(inquiry, ingress))
    if has_error(routes):
        summary = "not all of its routes work"
    elif has_error(certificates):
        summary = "it lacks a valid certificate"
    await _mark_missing_class(inquiry, ingress, causes)
    return Verdict(summary if causes else f"{summary} (no request was sent to it)", causes)


async def _mark_missing_class(inquiry: Inquiry, ingress: Object, causes: list[Cause]) -> None:
    name = ingress["spec"].get("ingressClassName")
    for cause in causes:
        is_unserved = name and cause.reason in ("NoAddress", "UnknownClass")
        if is_unserved and await inquiry.reader.get(INGRESS_CLASSES, name, optional=True) is MISSING:
            cause.set_missing(INGRESS_CLASSES, name)


def _class_of(ingress: Object) -> str:
    return ingress["spec"].get("ingressClassName") or at(ingress, "metadata", "annotations", CLASS_ANNOTATION) or ""


async def _faults(inquiry: Inquiry, ingress: Object) -> list[Fault]:
    faults = [*await reported_faults(inquiry, ingress), *acme_faults(ingress), *tls_host_faults(ingress)]
    name = _class_of(ingress)
    if name == TRAEFIK or (not name and traefik_rules.options_of(ingress, "router")):
        faults += islice(traefik_rules.ingress_faults(ingress), FAULTS_MAX)
    has_address = at(ingress, "status", "loadBalancer", "ingress")
    if name == TRAEFIK and not has_address and await is_traefik_unready(inquiry):
        faults.insert(0, TRAEFIK_DOWN)
    return list(dict.fromkeys(faults))


async def backend_route_causes(
    inquiry: Inquiry, item: Object, backends: Iterable[tuple[str, Backend]]
) -> tuple[list[Cause], list[Cause]]:
    """The causes that keep a route from working, and the other causes of its Services.
    backends: which requests go to which Service and port."""
    namespace, blocking, found = namespace_of(item), list[Cause](), list[Cause]()
    seen = set()
    for route, (_, name, port) in backends:
        if (name, port) in seen:
            continue
        seen.add((name, port))
        causes = await backend_causes(inquiry, namespace, name, port, f"{title(item)} sends {route} to it")
        service = await inquiry.reader.get(SERVICES, name, namespace)
        has_endpoints = bool(causes and service and await _has_ready_endpoint(inquiry, service))
        blocking += [each for each in causes if _blocks_route(each, port, has_endpoints)]
        found += causes
    if seen or item["kind"].endswith("Route"):
        blocking += await route_policy_causes(inquiry, item)
    known = set(blocking)
    others = (each for each in dict.fromkeys(found) if each not in known)
    # Drop the Services' BlockedByPolicy causes, because a route has different clients than a Service.
    # `route_policy_causes` checks the route's clients.
    return blocking, [each for each in others if each.reason != "BlockedByPolicy"]


async def _has_ready_endpoint(inquiry: Inquiry, service: Object) -> bool:
    ready, selector = await ready_endpoints(inquiry, service), service["spec"].get("selector")
    if ready is None and selector:
        return any(
            pod.ready for pod in await inquiry.reader.pods(namespace_of(service), {"matchLabels": selector}) or ()
        )
    return bool(ready)


def _blocks_route(cause: Cause, port: int | str | None, has_endpoints: bool) -> bool:
    if cause.port is not None:
        return port in (cause.port["port"], cause.port.get("name"))
    return cause.reason == "MissingPort" or (not has_endpoints and cause.reason != "NoLoadBalancer")


async def _certificate_causes(inquiry: Inquiry, ingress: Object, faults: list[Fault]) -> list[Cause]:
    namespace, causes = namespace_of(ingress), []
    faults = [each for each in faults if each.reason in _CERTIFICATE_REASONS]
    if any(each.reason == "AcmeWithoutTls" for each in faults):  # Drop the issuer's report of the same fault.
        faults = [each for each in faults if each.reason != "CertificateFailed" or each.text.startswith("Secret ")]
    # Look for a warning from another issuer, such as cert-manager, whose Events have other reasons than knarr's.
    others = (each for each in await inquiry.reader.events(ingress) if not is_route_reason(each.reason))
    foreign = next((each.message for each in others if each.warning), "")
    failures = {each.text.partition(": ")[0]: each for each in faults if each.reason == "CertificateFailed"}
    explained = set()
    dates: dict[str, list[Cause]] = {}
    for name in secrets_of(ingress):
        if await inquiry.reader.get(SECRETS, name, namespace, metadata=True) is not MISSING:
            dates[name] = await certificate_causes(inquiry, namespace, name, ingress)
            dates[name] += await name_causes(inquiry, ingress, _hosts_served(ingress, name), namespace, name)
            continue
        if wants_certificate(ingress):
            failure = failures.get(f"Secret {name}")
            explained.add(failure)
            causes.append(_unissued_cause(inquiry, ingress, name, failure.text if failure else foreign))
            causes[-1].set_missing(SECRETS, name, namespace)
        else:
            evidence, hint = f"{title(ingress)} takes its certificate from it", "create it, or see why it is not issued"
            causes.append(inquiry.missing(SECRETS, name, namespace, evidence, hint=hint))
    causes += await fault_causes(inquiry, ingress, (each for each in faults if each not in explained))
    return causes + merge_with_renewal_failure(dates, faults, causes)


def _hosts_served(ingress: Object, secret: str) -> list[str]:
    """The hosts in an Ingress's rules that use this TLS Secret.

    If `tls` has only one entry and that entry lists no hosts, the entry applies to all rules.
    """
    entries = ingress["spec"]["tls"]
    secured = [host for each in entries if each.get("secretName") == secret for host in each.get("hosts") or ()]
    routed = dict.fromkeys(rule.get("host") or "" for rule in ingress["spec"].get("rules") or [{}])
    if not secured and len(entries) == 1:
        return [host for host in routed if host]
    return secured if "" in routed else [host for host in routed if is_covered(host, secured)]


def _unissued_cause(inquiry: Inquiry, ingress: Object, secret: str, failure: str) -> Cause:
    severity = inquiry.severity(ingress["metadata"]["creationTimestamp"], 0 if failure else START_SECONDS, "error")
    text = f"the certificate in Secret {secret} has not been issued"
    evidence = failure or f"it has the annotation {ACME}"
    hint = "check that ACME is set up, and that the CA reaches each host name on port 80"
    return inquiry.cause(severity, "NoCertificate", text, ref_of(ingress), evidence, hint=hint)


async def _address_cause(inquiry: Inquiry, ingress: Object) -> Cause:
    severity = inquiry.severity(ingress["metadata"]["creationTimestamp"], REACTION_SECONDS)
    classes, name = await inquiry.reader.objects(INGRESS_CLASSES), ingress["spec"].get("ingressClassName")
    evidence = f"its IngressClass is {name}" if name else "it names no IngressClass"
    hint = "check that one runs for its class; some work without publishing an address"
    if classes == []:
        severity, evidence, hint = "unknown", "the cluster has no IngressClass", _ENABLE_HINT
    elif classes and name not in map(name_of, classes):
        evidence = f"its IngressClass {name} does not exist" if name else evidence
        hint = f"set ingressClassName; the cluster has {format_names(map(name_of, classes))}"
    text = f"no ingress controller has given {title(ingress)} an address"
    return inquiry.cause(severity, "NoAddress", text, ref_of(ingress), evidence, hint=hint)


def _backends(ingress: Object) -> Iterator[tuple[str, Backend]]:
    for host, path, match, backend in ingress_paths(ingress):
        if backend:
            yield "unmatched requests" if match == "default" else f"{host}{path}", backend
