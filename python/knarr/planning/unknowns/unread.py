"""Reports the objects that could not be read, if they matter to this change."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Resource
from knarr.conventions.pod_needs import pod_needs
from knarr.conventions.workload_kinds import POD_SPEC_PATHS
from knarr.kits.objects import Object, at
from knarr.kits.text.quantity import quantity
from knarr.kits.text.wording import format_count, format_names
from knarr.planning.kinds import COPIED
from knarr.planning.report import Unknown
from knarr.planning.unknowns.census import Ref
from knarr.planning.unknowns.change import Change, changes_content, ref_of
from knarr.planning.writes import Write
from knarr.pods import host_ports

_PLACEMENT: Final = ("affinity", "nodeName", "nodeSelector", "tolerations", "topologySpreadConstraints")
_NEEDED: Final = {
    each.kind: each for each in (resources.CONFIG_MAPS, resources.SECRETS, resources.PERSISTENT_VOLUME_CLAIMS)
}


def find(change: Change) -> Iterator[Unknown]:
    """Yield `Unknown` findings about unread objects. Call this last: it reports the other modules' failed reads."""
    for write in change.writes:
        if message := _describe_unread_for_write(change, write):
            yield _not_read(ref_of(write), message)
    has = change.coverage.has
    for each in change.workloads:
        replaced = format_count(each.restart + each.move, "pod")
        if not each.ready_before or each.ready_lowest == each.ready_before:
            continue
        stops_release = True
        if each.move and not has(resources.POD_DISRUPTION_BUDGETS, each.namespace):
            message = _message(resources.POD_DISRUPTION_BUDGETS, f"whether {replaced} may be evicted")
        elif not has(resources.PERSISTENT_VOLUME_CLAIMS, each.namespace) and _has_data(change, ref_of(each)):
            message = _message(resources.PERSISTENT_VOLUME_CLAIMS, "what becomes of the data of the pods that stop")
        elif not has(resources.SERVICES, each.namespace):
            message = _message(resources.SERVICES, "which addresses lead to the pods that stop")
        elif each.restart + each.move and not each.ready_lowest and not has(resources.NODES):
            message = _message(resources.NODES, f"whether there is room for {replaced} after the old ones have stopped")
            stops_release = _needs_other_room(change.written.get(ref_of(each)))
        else:
            continue
        yield _not_read(ref_of(each), message, stops_release=stops_release)
    failed: dict[tuple[str, str], list[str]] = {}
    for (resource, namespace), question in change.failed_reads.items():
        failed.setdefault((namespace, question), []).append(resource.plural)
    for (namespace, question), plurals in failed.items():
        subject = Ref("Namespace", "", namespace) if namespace else Ref("", "", "")
        yield _not_read(subject, f"{format_names(plurals)} could not be read, so it is open {question}")


def _not_read(subject: Ref, message: str, *, stops_release: bool = True) -> Unknown:
    return Unknown(type="not-read", message=message, stops_release=stops_release, **subject._asdict())


def _needs_other_room(write: Write | None) -> bool:
    """Whether a workload's new pods may not fit into the room that its old pods leave."""
    if write is None or write.before is None or write.after is None:
        return False
    old, new = (at(each, *POD_SPEC_PATHS[write.resource.kind]) for each in (write.before, write.after))
    if any(old.get(field) != new.get(field) for field in _PLACEMENT) or {*host_ports(new)} - {*host_ports(old)}:
        return True
    earlier = _requests(old)
    return any(amount > earlier[name] for name, amount in _requests(new).items())


def _requests(spec: Object) -> defaultdict[str, float]:
    """The sum of a pod template's requests, by resource. A limit without a request counts as the request."""
    total: defaultdict[str, float] = defaultdict(float)
    for part in (spec, *spec["containers"], *(spec.get("initContainers") or ())):
        amounts = (at(part, "resources", "limits") or {}) | (at(part, "resources", "requests") or {})
        for name, amount in amounts.items():
            total[name] += float(quantity(amount))
    return total


def _has_data(change: Change, workload: Ref) -> bool:
    census = change.census
    return any(each.has_data and census.workload_of(each) == workload for each in census.pods(workload.namespace))


def _is_mounted(change: Change, write: Write) -> bool:
    uses = (use for pods in change.census.pods(write.namespace) for use in pods.live_uses)
    return any((each.kind, each.name) == (write.resource.kind, write.name) for each in uses)


def _message(resource: Resource, question: str) -> str:
    return f"{resource.plural} could not be read, so it is open {question}"


def _describe_unread_for_write(change: Change, write: Write) -> str:
    resource, has = write.resource, change.coverage.has
    if resource not in COPIED or not changes_content(write):
        return ""
    if resource == resources.NAMESPACES:
        missing = [each for each in COPIED if each.namespaced and not has(each, write.name)]
        return _message(missing[0], "what goes with this namespace") if missing and write.after is None else ""
    is_new = write.before is None and write.after is not None
    if not has(resource, write.namespace) and (not is_new or _is_mounted(change, write)):
        return _message(resource, "what this change does to pods and data")
    if not resource.namespaced and not is_new and not has(resources.PODS):
        return _message(resources.PODS, "what this change does in other namespaces")
    if resource.kind in POD_SPEC_PATHS and write.after is not None:
        old, new = (at(each, *POD_SPEC_PATHS[resource.kind]) for each in (write.before, write.after))
        known = {each[:3] for each in pod_needs(old)} if old else set()
        for need in pod_needs(new):
            source = _NEEDED.get(need.kind)
            is_written = Ref(need.kind, write.namespace, need.name) in change.written
            if source and not has(source, write.namespace) and need[:3] not in known and not is_written:
                return _message(source, f"whether its pods find the {need.kind} {need.name}")
    return ""
