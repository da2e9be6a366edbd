"""Which findings of the plan stop a release, and which are only worth a warning. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from knarr.conventions.faults import ObjectRef
from knarr.kits.objects import Object, at
from knarr.planning.report import Harm, PlanReport, Unknown
from knarr.planning.writes import Write
from knarr.releasing.writes import is_routing, ref_of_write

_UNFINISHED: Final = (
    "admission",
    "cannot-start",
    "degraded",
    "downtime",
    "pending",
    "port-taken",
    "probe",
    "quota",
    "rollback",
    "stuck",
)
_DEAD_ENTRANCES: Final = ("address-lost", "entrance-closed", "no-endpoints")
#: These harms get no warning, because the user has asked for them explicitly.
_INTENDED: Final = ("pod-lost", "stopped", *_DEAD_ENTRANCES)
#: The types of `Unknown` that get a warning. The other types need none, because the release's own checks cover them.
_LASTING_DOUBTS: Final = ("data-at-risk", "finalizer", "operator")


def obstacles(report: PlanReport, writes: Sequence[Write]) -> list[Harm]:
    """The harms that stop a release.

    An address that stops answering is such a harm, unless the release itself removes that very route or port.
    """
    mistyped = _routes_with_replaced_address(writes) | {each[1:] for each in unpublished_services(writes)}

    def is_obstacle(harm: Harm) -> bool:
        if harm.impact != "lasting":
            return harm.impact == "data"
        if harm.type not in _DEAD_ENTRANCES:
            return harm.type in _UNFINISHED
        return not harm.is_removal or (harm.kind, harm.namespace, harm.name) in mistyped

    return [each for each in report.harms if is_obstacle(each) and not report.accepts(each)]


def failed_checks(report: PlanReport) -> list[Unknown]:
    """The checks that the plan could not make, and that stop a release unless `not-read` is accepted."""
    return [
        each for each in report.unknowns if each.stops_release and (each.type == "not-read" or not report.accepts(each))
    ]


def cautions(report: PlanReport) -> list[Harm | Unknown]:
    """The harms and unknowns to warn about when a release goes ahead."""
    harms = [each for each in report.harms if each.impact != "brief" and each.type not in _INTENDED]
    doubts = [each for each in report.unknowns if each.type in _LASTING_DOUBTS and not report.accepts(each)]
    return [*harms, *(each for each in doubts if not each.stops_release)]


def unpublished_services(writes: Sequence[Write]) -> set[ObjectRef]:
    """The Services that keep a port number but either stop exposing the port externally or change its protocol."""
    services = (each for each in writes if each.resource.kind == "Service" and each.before and each.after)
    return {ref_of_write(each) for each in services if _narrows_a_port(each)}


def _narrows_a_port(service: Write) -> bool:
    old, new = _ports(service.before), _ports(service.after)
    if old & new and _external_access(service.before) - _external_access(service.after):
        return True
    return bool({number for number, _ in old - new} & {number for number, _ in new - old})


def _external_access(service: Object | None) -> set[str]:
    by_type = {"LoadBalancer": ("LoadBalancer", "NodePort"), "NodePort": ("NodePort",)}
    ways = set(by_type.get(at(service, "spec", "type"), ()))
    if at(service, "spec", "externalIPs"):
        ways.add("externalIPs")
    return ways


def _ports(service: Object | None) -> set[tuple[int, str]]:
    return {(each["port"], each.get("protocol", "TCP")) for each in at(service, "spec", "ports") or ()}


def _routes_with_replaced_address(writes: Sequence[Write]) -> set[tuple[str, str, str]]:
    """The routes that lose one host or path and gain another. That may be a typo, and only the user can tell."""
    routes = [each for each in writes if is_routing(each.after or each.before or {})]
    earlier = {address for each in routes for address in _addresses(each.before)}
    later = {address for each in routes for address in _addresses(each.after)}
    if later <= earlier:
        return set()
    return {(each.resource.kind, each.namespace, each.name) for each in routes if {*_addresses(each.before)} - later}


def _addresses(route: Object | None) -> Iterator[tuple[str, str]]:
    for rule in at(route, "spec", "rules") or ():
        for path in at(rule, "http", "paths") or ():
            yield rule.get("host") or "", path.get("path") or "/"
        for host in at(route, "spec", "hostnames") or ():
            yield from ((host, at(match, "path", "value") or "/") for match in at(rule, "matches") or [{}])
