"""Checks Gateways, ListenerSets and routes: their conditions, their parents, and their Services."""

from typing import Final

from knarr.client.protocol import Object, Resource
from knarr.client.resources import SECRETS, SERVICES
from knarr.conventions.faults import ref_of
from knarr.diagnosis.certificates import certificate_causes, merge_with_renewal_failure, name_causes
from knarr.diagnosis.entrances.objects import ROUTE_KINDS
from knarr.diagnosis.entrances.routes import listener_secrets, rule_backends
from knarr.diagnosis.entrances.rows import Backend
from knarr.diagnosis.ingresses import backend_route_causes
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry, Verdict, has_error
from knarr.diagnosis.reader import MISSING
from knarr.diagnosis.route_faults import GATEWAY_GROUP, Parent, condition_faults, entries_at, parents_of
from knarr.diagnosis.route_reports import TRAEFIK, fault_causes, reported_faults
from knarr.diagnosis.traefik_rules import gateway_route_faults
from knarr.kits.objects import at, is_outdated, namespace_of, title

_KINDS: Final = ("Gateway", "ListenerSet", *ROUTE_KINDS)


def is_gateway_or_route(item: Object) -> bool:
    return item["kind"] in _KINDS and item["apiVersion"].startswith(f"{GATEWAY_GROUP}/")


async def check_gateway_or_route(inquiry: Inquiry, item: Object) -> Verdict:
    faults = [*await reported_faults(inquiry, item), *condition_faults(item)]
    controllers = (str(each.get("controllerName")) for each in entries_at(item, "status", "parents"))
    if any(each.startswith(f"{TRAEFIK}.io/") for each in controllers):
        faults += gateway_route_faults(item)
    causes = await fault_causes(inquiry, item, faults)
    # Check the backends only if there is no error yet, because a failed condition would already name a missing Service.
    if not has_error(causes):
        blocking, _ = await backend_route_causes(inquiry, item, _backends(item))
        causes += blocking
    else:
        await _mark_missing_reference(inquiry, item, causes)
    dates: dict[str, list[Cause]] = {}
    for namespace, name in _secrets_of(item):
        dates.setdefault(name, []).extend(await certificate_causes(inquiry, namespace, name, item))
    for listener in entries_at(item, "spec", "listeners"):
        secrets = listener_secrets(item, listener)
        if len(secrets) == 1 and listener.get("hostname"):
            dates[secrets[0][1]] += await name_causes(inquiry, item, [str(listener["hostname"])], *secrets[0])
    causes += merge_with_renewal_failure(dates, faults, causes)
    is_accepted = _is_accepted(item)
    causes += await _parent_causes(inquiry, item, is_accepted)
    if has_error(causes):
        return Verdict("not all of it works", causes)
    if is_accepted:
        return Verdict("its controller has accepted it (no request was sent to it)", causes)
    severity = inquiry.severity(item["metadata"].get("creationTimestamp"), REACTION_SECONDS)
    text = f"no controller has accepted the present version of {title(item)}"
    hint = f"check its {'gatewayClassName' if item['kind'] == 'Gateway' else 'parents'}, and that its controller runs"
    return Verdict(
        "it is not accepted", [*causes, inquiry.cause(severity, "NotObserved", text, ref_of(item), hint=hint)]
    )


def _secrets_of(item: Object) -> list[tuple[str, str]]:
    """The namespace and name of each Secret that an object's listeners serve."""
    found = (each for listener in entries_at(item, "spec", "listeners") for each in listener_secrets(item, listener))
    return list(dict.fromkeys(found))


async def _mark_missing_reference(inquiry: Inquiry, item: Object, causes: list[Cause]) -> None:
    """Record in the causes which referenced object is missing. Conditions and Events name it only in free text."""
    references = [(_resource_of(parent), parent.namespace, parent.name) for parent, _ in parents_of(item)]
    references += [(SECRETS, *each) for each in _secrets_of(item)]
    references += [(SERVICES, each.namespace, each.name) for _, each in _backends(item)]
    for resource, namespace, name in references:
        if await inquiry.reader.get(resource, name, namespace, metadata=True, optional=True) is MISSING:
            for cause in causes:
                if cause.reason in ("Condition", "MissingGateway"):
                    cause.set_missing(resource, name, namespace)
            return


def _resource_of(parent: Parent) -> Resource:
    return Resource(GATEWAY_GROUP, "v1", f"{parent.kind.lower()}s", parent.kind)


def _is_accepted(item: Object) -> bool:
    holders = entries_at(item, "status", "parents") or [at(item, "status") or {}]
    wanted = "Accepted" if item["kind"].endswith("Route") else "Programmed"
    conditions = (entry for holder in holders for entry in entries_at(holder, "conditions"))
    return any(
        each.get("type") == wanted and each.get("status") == "True" and not is_outdated(item, each)
        for each in conditions
    )


def _backends(route: Object) -> list[tuple[str, Backend]]:
    """A route's backends in its own namespace.

    The user may lack permission to read Services in other namespaces, so only the route's conditions cover those.
    """
    found = (each for rule in entries_at(route, "spec", "rules") for each in rule_backends(route, rule))
    return [("requests", each) for each in found if each and each.namespace == namespace_of(route)]


async def _parent_causes(inquiry: Inquiry, item: Object, is_accepted: bool) -> list[Cause]:
    """What keeps an object's parents from serving it.

    If the object is accepted and a parent has several listeners, only an outage of the controller counts. Other faults
    may belong to listeners that the object does not use.
    """
    causes: list[Cause] = []
    for parent, _ in parents_of(item):
        if found := await inquiry.reader.get(_resource_of(parent), parent.name, parent.namespace, optional=True):
            is_used = not is_accepted or len(entries_at(found, "spec", "listeners")) == 1
            causes += [each for each in (await inquiry.check(found)).causes if is_used or _is_outage(each)]
    return causes


def _is_outage(cause: Cause) -> bool:
    """Whether the cause is in the controller itself."""
    return cause.object.kind not in (*_KINDS, "Secret")
