"""Finds cluster DNS names that do not resolve, and the workloads that are configured with those names."""

import re
from collections.abc import Iterator
from ipaddress import ip_address
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import SERVICES
from knarr.client.workload_resources import workload_resources
from knarr.conventions.faults import Severity, ref_of
from knarr.conventions.workload_kinds import ROLLOUT_KINDS
from knarr.diagnosis.environment import command_words, has_own_lookup
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, name_of, namespace_of, title

_WORD_LENGTH_MAX: Final = 4096
_VARIABLE: Final = re.compile(r"\$(\(\w+\)|\{\w+\}|\w+)")
_OWN_NAME: Final = re.compile(r"\$[({]?(HOSTNAME|hostname|(MY_)?POD_NAME)\b[)}]?")
_HOST: Final = r"([a-z][-a-z0-9]{0,62}(?:\.[-a-z0-9]{1,63}){0,6})(?![-\w.@])"
#: Matches a host name in a URL, before a port, or as the value of a variable or option whose name suggests a host.
_ADDRESS: Final = re.compile(
    rf"://(?:[^/@\s]{{0,200}}@)?{_HOST}(?!:[^/\s]{{0,200}}@)"
    rf"|(?<![^=,\s]){_HOST}:\d{{2,5}}(?![^,/\s])"
    rf"|(?i:host|addr|address|server|endpoint)={_HOST}(?!\S)"
)


class _Use(NamedTuple):
    """A workload's use of a host name.

    labels: the name's DNS labels, without the namespace and the cluster's domain.
    """

    workload: str
    labels: tuple[str, ...]


async def external_name_causes(inquiry: Inquiry, service: Object) -> list[Cause]:
    """The causes for an ExternalName that is an IP address.

    An ingress controller may use such an address directly, without DNS. So the cause is an error only if a workload
    uses the Service's name.
    """
    target, name = service["spec"]["externalName"], name_of(service)
    try:
        ip_address(target.removesuffix("."))
    except ValueError:
        return []
    user = next((each for each in await inquiry.once(_uses, namespace_of(service)) if each.labels == (name,)), None)
    text = f"the name of {title(service)} does not resolve, because its externalName is an IP address"
    evidence = f"{user.workload} is configured with that name" if user else ""
    hint = f"use a host name, or replace it with a Service without a selector and an EndpointSlice that has {target}"
    severity: Severity = "error" if user else "warning"
    return [inquiry.cause(severity, "ExternalNameIsAddress", text, ref_of(service), evidence, hint=hint)]


async def pod_name_causes(inquiry: Inquiry, stateful_set: Object) -> list[Cause]:
    """The causes for pods that have no DNS names.

    Many StatefulSets have no Service and need none. A missing Service counts only if a workload uses the name of a pod.
    """
    namespace, domain = namespace_of(stateful_set), stateful_set["spec"].get("serviceName") or ""
    if not stateful_set["spec"]["replicas"] or not (flaw := await _why_no_dns_names(inquiry, stateful_set, domain)):
        return []
    pod_name = re.compile(rf"{re.escape(name_of(stateful_set))}-\d+")
    for user, labels in await inquiry.once(_uses, namespace):
        if len(labels) != 2 or not pod_name.fullmatch(labels[0]):
            continue
        if labels[1] != domain and not await inquiry.reader.get(SERVICES, labels[1], namespace, optional=True):
            continue  # The name may be a host outside the cluster.
        text = f"the pods of {title(stateful_set)} have no names in DNS"
        evidence = f"{user} is configured with {'.'.join(labels)}"
        hint = f"they need a Service {labels[1]} with clusterIP: None that selects them"
        if labels[1] != domain:
            hint += f", and serviceName: {labels[1]}. Only a new StatefulSet can have another serviceName"
        severity = inquiry.severity(stateful_set["metadata"]["creationTimestamp"], REACTION_SECONDS, "error")
        return [inquiry.cause(severity, "NoPodNames", text, ref_of(stateful_set), flaw, evidence, hint=hint)]
    return []


async def _why_no_dns_names(inquiry: Inquiry, stateful_set: Object, domain: str) -> str:
    """Why a StatefulSet's pods have no DNS names, or "".

    The Service need not be headless: a Service with a cluster IP gives names to its pods too.
    """
    if not domain:
        return "it has no serviceName"
    service = await inquiry.reader.get(SERVICES, domain, namespace_of(stateful_set), optional=True)
    if service is MISSING:
        return f"its serviceName is {domain}, and no Service has that name"
    labels = at(stateful_set, "spec", "template", "metadata", "labels") or {}
    selector = at(service, "spec", "selector") or {}
    # Ignore the selector's labels that the template lacks, because the pods may get further labels.
    if any(labels.get(key, value) != value for key, value in selector.items()):
        return f"its serviceName is {domain}, and that Service selects other pods"
    return ""


async def _uses(inquiry: Inquiry, namespace: str) -> list[_Use]:
    """The hosts in the arguments and variables of a namespace's workloads.

    The search costs requests, so call it only when a fault is suspected.
    """
    if not inquiry.reader.allow_costly_request("namespaces were searched for host names"):
        return []
    uses = []
    for resource in workload_resources(ROLLOUT_KINDS):
        for item in await inquiry.reader.untrimmed(resource, namespace):
            if item["spec"].get("replicas") != 0:
                workload = f"{resource.kind} {name_of(item)}"
                uses += [_Use(workload, _short_labels(each, namespace)) for each in _hosts_of(item)]
    return uses


def _hosts_of(workload: Object) -> Iterator[str]:
    """The host names that a workload uses.

    A variable inside a host name is replaced with the name or the ordinal of the workload's first pod.
    """
    spec = at(workload, "spec", "template", "spec") or {}
    for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        variables = (f"{each['name']}={each.get('value', '')}" for each in container.get("env") or ())
        for word in (*command_words(container), *variables):
            filled = _VARIABLE.sub("0", _OWN_NAME.sub(f"{name_of(workload)}-0", word[:_WORD_LENGTH_MAX]))
            yield from (host for host in map("".join, _ADDRESS.findall(filled)) if not has_own_lookup(spec, host))


def _short_labels(host: str, namespace: str) -> tuple[str, ...]:
    """A host's DNS labels without the namespace and the cluster's domain.

    The label `0` also counts as the namespace, because `_hosts_of` replaces variables with `0`.
    """
    return tuple(re.sub(rf"\.({namespace}|0)(\.svc(\..*)?)?$", "", host).split("."))
