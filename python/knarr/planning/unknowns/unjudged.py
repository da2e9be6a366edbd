"""Reports the writes whose effect a plan cannot compute: the writes to every kind outside `JUDGED`."""

import re
from collections.abc import Callable, Iterator
from typing import Final

from knarr.client import resources
from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.protocol import Object
from knarr.diagnosis.entrances.objects import ROUTE_KINDS
from knarr.diagnosis.route_faults import GATEWAY_GROUP
from knarr.kits.objects import at, name_of
from knarr.kits.text.wording import format_count, format_names
from knarr.planning.kinds import COPIED
from knarr.planning.report import Unknown
from knarr.planning.unknowns import permissions
from knarr.planning.unknowns.census import Ref
from knarr.planning.unknowns.change import (
    Change,
    changed_annotations,
    changed_keys,
    changes_content,
    content_of,
    nested_values,
    ref_of,
    unknown,
)
from knarr.planning.writes import Write

_GATEWAY_KINDS: Final = ("GatewayClass", "Gateway", "ListenerSet", "ReferenceGrant", *ROUTE_KINDS)
#: Writes to these kinds affect neither traffic nor data.
_INERT: Final = (resources.EVENTS, resources.POD_TEMPLATES, resources.CERTIFICATE_SIGNING_REQUESTS)
_MONITORING_KINDS: Final = ("PodMonitor", "Probe", "PrometheusRule", "ServiceMonitor")
#: The group and name of each kind for which a plan can compute the effect on pods, entrances and data.
JUDGED: Final = frozenset(
    {
        *((each.group, each.kind) for each in (*COPIED, *_INERT)),
        *((GATEWAY_GROUP, kind) for kind in _GATEWAY_KINDS),
        *(("monitoring.coreos.com", kind) for kind in _MONITORING_KINDS),
    }
)
#: The annotations that configure an ingress controller, a load balancer, or a host name's certificate and DNS record.
_ROUTING_ANNOTATION: Final = re.compile(
    r"[^/]*(ingress|traefik|nginx|haproxy|konghq|contour|cilium|metallb|load-?balancer|cert-manager|external-dns)[^/]*/"
    r"|service\.(beta\.)?kubernetes\.io/|kubernetes\.io/(ingress\.(?!class)|tls-acme)"
)
_ROUTED_KINDS: Final = ("Ingress", "IngressClass", "Service", "Gateway", *ROUTE_KINDS)


def find(change: Change) -> Iterator[Unknown]:
    for write in change.writes:
        resource = write.resource
        is_other_version = resource.group == GATEWAY_GROUP and not write.is_copied
        if (resource.group, resource.kind) in JUDGED and not is_other_version:
            message = _unjudged_part(change, write)
        elif resource.group == resources.ROLES.group:
            message = permissions.lost_rights(change, write)
        elif not changes_content(write):
            continue
        elif resource.group in BUILT_IN_GROUPS:
            message = _BY_KIND.get(resource.kind, _describe_unknown_kind)(change, write)
        else:
            message = _describe_unknown_kind(change, write)
        if message:
            yield unknown("not-judged", ref_of(write), message)


def _unjudged_part(change: Change, write: Write) -> str:
    if write.before is None or write.after is None:
        return ""
    if write.resource.kind in _ROUTED_KINDS:
        keys = [each for each in changed_annotations(write) if _ROUTING_ANNOTATION.match(each)]
        hosts = [each["host"] for each in at(write.before, "spec", "rules") or () if "host" in each]
        requests = f"requests for {format_names(hosts)}" if hosts else "its requests"
        return f"a controller decides what the annotation {format_names(keys)} does to {requests}" if keys else ""
    if write.resource == resources.ENDPOINT_SLICES and (added := _addresses(write.after) - _addresses(write.before)):
        return f"a plan does not know whether anything answers at {format_count(len(added), 'new address')}"
    if write.resource == resources.SECRETS and changed_keys(write) & {"tls.crt", "tls.key"}:
        ingresses = change.after(resources.INGRESSES, write.namespace, "who uses the changed certificate")
        entries = (entry for each in ingresses for entry in at(each, "spec", "tls") or ())
        hosts = [host for each in entries if each.get("secretName") == write.name for host in each.get("hosts") or "*"]
        return f"a plan does not check the new certificate of {format_names(hosts)}" if hosts else ""
    return ""


def _addresses(endpoint_slice: Object) -> set[str]:
    return {address for each in endpoint_slice.get("endpoints") or () for address in each["addresses"]}


def _describe_unknown_kind(change: Change, write: Write) -> str:
    start = f"a plan does not know what a {write.resource.kind} does"
    touched = format_names(sorted(_referenced_objects(change, write)))
    if touched:
        return f"{start} to {touched}"
    count = sum(each.count for each in change.census.pods(write.namespace))
    is_new = write.before is None and write.after is not None
    # A new object counts as harmless, except for a policy, which may apply to all pods without naming them.
    if is_new and not (count and write.resource.kind.endswith("Policy")):
        return ""
    scope = "its namespace" if write.namespace else "the cluster"
    return f"{start} to the {format_count(count, 'pod')} in {scope}" if count else start


def _referenced_objects(change: Change, write: Write) -> set[str]:
    """The running workloads, the claims and the Services that an object names or selects."""
    values = list(nested_values([content_of(write.before), content_of(write.after)]))
    names = {each for each in values if isinstance(each, str)}
    maps = [each for each in values if each and isinstance(each, dict)]
    found = {f"the claim {each}" for each in change.census.claims.get(write.namespace, set()) & names}
    for pods in change.census.pods(write.namespace):
        workload = change.census.workload_of(pods)
        is_selected = any(all(pods.labels.get(key, ()) == value for key, value in each.items()) for each in maps)
        if is_selected or workload.name in names:
            found.add(f"{workload.kind} {workload.name}")
    if write.namespace and change.coverage.has(resources.SERVICES, write.namespace):
        services = {name_of(each) for each in change.before(resources.SERVICES, write.namespace, "what it touches")}
        if write.resource == resources.ENDPOINTS:
            names.add(write.name)
        found |= {f"Service {each}" for each in services & names}
    return found


def _describe_admission(change: Change, write: Write) -> str:
    if write.after is None and write.resource.kind.startswith("Validating"):
        return ""
    if write.before is None and write.resource.kind.endswith("Policy"):  # A new policy does nothing without a binding.
        return ""
    return "a plan does not know how it changes or refuses later writes, such as those of new pods"


def _describe_api_service(change: Change, write: Write) -> str:
    return f"a plan does not know whether the API {write.name} works afterwards, or who needs it"


def _describe_definition(change: Change, write: Write) -> str:
    kinds = (each.resource for each in change.served if each.preferred and each.resource.group_resource == write.name)
    count = sum(len(change.before(each, "", "which objects the definition has")) for each in kinds)
    if not count:
        return ""
    verb = "deleted" if write.after is None else "read by another definition"
    return f"a plan does not know what follows when its objects are {verb} ({format_count(count, 'object')})"


def _describe_autoscaler(change: Change, write: Write) -> str:
    if write.after is None:
        return ""
    old: Object = at(write.before, "spec") or {}
    new = write.after["spec"]
    target = Ref(at(new, "scaleTargetRef", "kind"), write.namespace, at(new, "scaleTargetRef", "name"))
    census = change.census
    count = sum(each.count for each in census.pods(write.namespace) if census.workload_of(each) == target)
    fewest = new.get("minReplicas", 1)
    has_same_rules = all(old.get(each) == new.get(each) for each in {*old, *new} - {"minReplicas", "maxReplicas"})
    is_as_generous = has_same_rules and fewest >= old.get("minReplicas", 1) and new.get("maxReplicas", 0) >= count
    if count <= fewest or is_as_generous:
        return ""
    return f"it may scale {target.kind} {target.name} down from {format_count(count, 'pod')} to {fewest:,}"


#: For each of these kinds, a function that says what is at stake, or "" if nothing is.
_BY_KIND: Final[dict[str, Callable[[Change, Write], str]]] = {
    "APIService": _describe_api_service,
    "CustomResourceDefinition": _describe_definition,
    "HorizontalPodAutoscaler": _describe_autoscaler,
    **{
        f"{action}{suffix}": _describe_admission
        for action in ("Mutating", "Validating")
        for suffix in ("WebhookConfiguration", "AdmissionPolicy", "AdmissionPolicyBinding")
    },
}
