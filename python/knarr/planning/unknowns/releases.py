"""Finds releases that replace a working program or configuration without a check that would stop a broken version.

If a workload has an address or data, the check covers every field that can keep a program from serving. For other
workloads, it covers only a new image or command.
"""

import re
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.client.workload_resources import workload_resources
from knarr.conventions.service_names import is_healthy_first
from knarr.conventions.workload_kinds import BATCH_KINDS, POD_SPEC_PATHS, ROLLOUT_KINDS
from knarr.kits.objects import at, labels_of, name_of
from knarr.kits.text.wording import format_count, format_names
from knarr.planning.report import Unknown, WorkloadChange
from knarr.planning.unknowns import pod_specs
from knarr.planning.unknowns.census import Ref
from knarr.planning.unknowns.change import Change, changed_keys, entries_of, nested_values, ref_of, unknown
from knarr.planning.unknowns.pod_specs import Use
from knarr.planning.unknowns.unprobed import unprobed_changes

_PROGRAM_FIELDS: Final = frozenset({"image", "command", "args"})
#: The keys of ConfigMaps and Secrets are read only if a changed field matches this pattern.
_FILE_FIELD: Final = re.compile("volume|env|ConfigMap |Secret ")
_WHO_CALLS: Final = "whether new pods get requests before they work"


def find(change: Change) -> Iterator[Unknown]:
    replaced = set()
    for workload in change.workloads:
        if workload.kind not in POD_SPEC_PATHS or workload.kind in BATCH_KINDS:
            continue
        if workload.ready_before and workload.restart:
            replaced.add(ref_of(workload))
            message = _describe_replacement(change, workload)
        else:
            message = _describe_new_workload(change, workload) if workload.start and not workload.ready_before else ""
        if message:
            yield unknown("ungated", ref_of(workload), message)
    yield from _sub_path_unknowns(change)
    yield from _mounted_file_unknowns(change, replaced)


def _describe_replacement(change: Change, workload: WorkloadChange) -> str:
    before, after = _versions(change, ref_of(workload))
    if before is None or after is None:
        return ""
    old, new = (at(each, *POD_SPEC_PATHS[workload.kind]) for each in (before, after))
    differences = _differences(change, workload, before, old, new)
    untried = list(pod_specs.untried_liveness_probes(old, new))
    unprobed = _unprobed_fields(change, workload, before, after, differences)
    if not differences and not untried and not unprobed:
        return ""
    services = _services(change, workload.namespace, _pod_labels(workload.kind, after), new)
    has_host_port = any("hostPort" in port for each in new["containers"] for port in each.get("ports") or ())
    has_data = pod_specs.has_data(new) or bool(at(after, "spec", "volumeClaimTemplates"))
    fields = list(dict.fromkeys(field for each in differences.values() for field in each))
    is_exposed = bool(services) or has_host_port
    if not is_exposed and not has_data and _PROGRAM_FIELDS.isdisjoint(fields):
        return ""
    if not differences:
        gap = ""
    elif not workload.ready_lowest or (has_host_port and workload.kind == "DaemonSet"):
        gap = "the old pod stops before the new one has shown that it works"
    # A program that gets no requests can fail only by crashing, and minReadySeconds catches that.
    elif not is_exposed and at(after, "spec", "minReadySeconds"):
        gap = ""
    else:
        gap = _probe_doubt(old, new, differences, services) or _unready_pods_doubt(change, workload.namespace, services)
    if not gap and untried:
        fields = ["livenessProbe"]
        gap = f"that probe of the container {untried[0]} may fail after the old pods are gone"
    if not gap and unprobed and (is_exposed or has_data):
        gap = unprobed[0][1]
        fields = list(dict.fromkeys(field for field, doubt in unprobed if doubt == gap))
    if not gap:
        return ""
    stake = format_count(workload.ready_before, "working pod") + _services_phrase(services)
    if has_data:
        stake += " with data"
    return f"a change of {format_names(fields)} replaces {stake}, and {gap}"


def _unprobed_fields(
    change: Change, workload: WorkloadChange, before: Object, after: Object, differences: dict[str, list[str]]
) -> list[tuple[str, str]]:
    old, new = (_template(workload.kind, each) for each in (before, after))
    keys = partial(change.keys_before, workload.namespace), partial(change.keys_after, workload.namespace)
    may_lose_files = any(_FILE_FIELD.match(field) for each in differences.values() for field in each)
    return list(unprobed_changes(old, new, keys if may_lose_files else None))


def _differences(
    change: Change, workload: WorkloadChange, before: Object, old: Object, new: Object
) -> dict[str, list[str]]:
    """The risky differences between the running pods and the new ones, including differences that the spec does not
    show.
    """
    found = pod_specs.risky_differences(old, new)
    for use in pod_specs.configuration_uses(new):
        write = change.written.get(Ref(use.kind, workload.namespace, use.name))
        if write and write.before and _uses_any(use, changed_keys(write)):
            found.setdefault(use.container, []).append(f"{use.kind} {use.name}")
    # Check only the first container. If sidecars were checked too, most releases would be reported as unknown.
    for container in new["containers"][:1]:
        fields = found.get(container["name"], [])
        if container.get("imagePullPolicy") == "Always" and "@" not in container["image"] and "image" not in fields:
            found[container["name"]] = [*fields, "image (its tag is pulled again)"]
    strategy = at(before, "spec", "updateStrategy") or {}
    is_held_back = at(before, "spec", "paused") or at(strategy, "rollingUpdate", "partition")
    if is_held_back or (strategy.get("type") == "OnDelete" and _has_outdated_pods(before)):
        found.setdefault("", []).append("the template that was held back")
    return found


def _has_outdated_pods(item: Object) -> bool:
    status = item.get("status") or {}
    updated = status.get("updatedReplicas") or status.get("updatedNumberScheduled") or 0
    return bool(updated < (status.get("replicas") or status.get("currentNumberScheduled") or 0))


def _describe_new_workload(change: Change, workload: WorkloadChange) -> str:
    """Describe a new workload whose pods get requests from a working Service, as a canary's pods do; otherwise ""."""
    write = change.written.get(ref_of(workload))
    if write is None or write.after is None:
        return ""
    namespace = workload.namespace
    if not any(each.ready for each in change.census.pods(namespace)):
        return ""
    spec = at(write.after, *POD_SPEC_PATHS[workload.kind])
    services = _services(change, namespace, _pod_labels(workload.kind, write.after), spec)
    names = {name_of(each) for each in services}
    working = {
        name_of(service)
        for service in change.before(resources.SERVICES, namespace, _WHO_CALLS)
        if name_of(service) in names
        and any(each.ready and _selects(service, each.labels) for each in change.census.pods(namespace))
    }
    services = [each for each in services if name_of(each) in working]
    gap = services and (_probe_doubt(spec, spec, [""], services) or _unready_pods_doubt(change, namespace, services))
    return f"it puts {format_count(workload.start, 'new pod')}{_services_phrase(services)}, and {gap}" if gap else ""


def _versions(change: Change, ref: Ref) -> tuple[Object | None, Object | None]:
    """A workload before and after the change.

    If the change does not write the workload, both versions are the live object. Such a workload may still restart,
    because its configuration changes.
    """
    if write := change.written.get(ref):
        return write.before, write.after
    if ref.kind not in ROLLOUT_KINDS:
        return None, None
    (resource,) = workload_resources([ref.kind])
    items = change.before(resource, ref.namespace, _WHO_CALLS)
    item = next((each for each in items if name_of(each) == ref.name), None)
    return item, item


def _pod_labels(kind: str, item: Object) -> dict[str, str]:
    return labels_of(_template(kind, item))


def _template(kind: str, item: Object) -> Object:
    return item if kind == "Pod" else at(item, *POD_SPEC_PATHS[kind][:-1]) or {}


def _selects(service: Object, labels: dict[str, str]) -> bool:
    selector = service["spec"].get("selector")
    return bool(selector) and service["spec"].get("type") != "ExternalName" and selector.items() <= labels.items()


def _services(change: Change, namespace: str, labels: dict[str, str], spec: Object | None = None) -> list[Object]:
    """The Services that select pods with these labels.

    A Service without ports counts only if the pods declare a port, or something calls the Service.
    """
    has_ports = spec is not None and any(each.get("ports") for each in spec["containers"])
    return [
        each
        for each in change.after(resources.SERVICES, namespace, _WHO_CALLS)
        if _selects(each, labels)
        and (each["spec"].get("ports") or has_ports or _is_named_as_host(change, namespace, each))
    ]


def _services_phrase(services: list[Object]) -> str:
    return f" behind the Service {format_names(sorted(map(name_of, services)))}" if services else ""


def _probe_doubt(old: Object, new: Object, changed: Iterable[str], services: list[Object]) -> str:
    ports = (port for each in services for port in each["spec"].get("ports") or ())
    targets = [each.get("targetPort") or each["port"] for each in ports if each.get("protocol", "TCP") == "TCP"]
    used = pod_specs.ports_by_container(new, targets)
    suspects = set(changed)
    if suspects - used.keys():  # The change affects the whole pod, or an init container.
        suspects |= {name for name, numbers in used.items() if numbers} or {new["containers"][0]["name"]}
    had_gate = {each["name"] for each in pod_specs.all_containers(old) if pod_specs.has_gating_probe(each)}
    for container in pod_specs.running_containers(new):
        name = container["name"]
        if name not in suspects:
            continue
        if not pod_specs.has_gating_probe(container):
            verb = "loses its" if name in had_gate else "has no"
            return f"the container {name} {verb} readiness or startup probe to hold back a bad version"
        if used[name] and not pod_specs.probes_any(container, used[name]):
            return f"no probe of the container {name} tries the port {format_names(map(str, sorted(used[name])))}"
    return ""


def _unready_pods_doubt(change: Change, namespace: str, services: list[Object]) -> str:
    """A warning if one of the Services sends clients' requests to unready pods; otherwise "".

    If the pods have both a regular and a headless Service, the headless Service is assumed to carry only peer traffic.
    The exception is a headless Service that an Ingress or another workload names as a host.
    """
    has_regular = any(each["spec"].get("clusterIP") != "None" for each in services)
    for each in services:
        spec = each["spec"]
        is_for_clients = spec.get("clusterIP") != "None" or (spec.get("ports") and not has_regular)
        takes_unready = spec.get("publishNotReadyAddresses") and not is_healthy_first(each)
        if takes_unready and (is_for_clients or _is_named_as_host(change, namespace, each)):
            return f"the Service {name_of(each)} also sends requests to pods that are not ready"
    return ""


def _is_named_as_host(change: Change, namespace: str, service: Object) -> bool:
    """Whether an Ingress, or the settings of another workload, have the Service's name as a host."""
    name = re.escape(name_of(service))
    as_host = re.compile(rf"^{name}$|(//|@){name}(?![-\w])|(?<![-\w./]){name}(\.[-\w.]+)?:[0-9]")
    settings: list[object] = []
    if change.coverage.has(resources.INGRESSES, namespace):
        settings += (each["spec"] for each in change.after(resources.INGRESSES, namespace, _WHO_CALLS))
    used = set()
    for resource in workload_resources(ROLLOUT_KINDS):
        for item in change.after(resource, namespace, _WHO_CALLS):
            template = item["spec"]["template"]
            if not _selects(service, labels_of(template)):
                containers = template["spec"]["containers"]
                settings += ([each.get(key) for key in ("env", "command", "args")] for each in containers)
                used |= {use.name for use in pod_specs.configuration_uses(template["spec"]) if use.kind == "ConfigMap"}
    if used and change.coverage.has(resources.CONFIG_MAPS, namespace):
        maps = change.after(resources.CONFIG_MAPS, namespace, _WHO_CALLS)
        settings += (each.get("data") for each in maps if name_of(each) in used)
    return any(isinstance(each, str) and as_host.search(each) for each in nested_values(settings))


def _uses_any(use: Use, keys: set[str]) -> bool:
    return not keys.isdisjoint(use.keys) if use.keys else bool(keys)


def _sub_path_unknowns(change: Change) -> Iterator[Unknown]:
    """Report changed keys of ConfigMaps and Secrets that a subPathExpr uses. They move the mount at the next start."""
    for write in change.writes:
        if write.resource not in (resources.CONFIG_MAPS, resources.SECRETS) or not (write.before and write.after):
            continue
        keys = changed_keys(write)
        for pods in change.census.pods(write.namespace) if keys else ():
            uses = (each for each in pods.path_uses if (each.kind, each.name) == (write.resource.kind, write.name))
            if pods.has_data and any(_uses_any(each, keys) for each in uses):
                message = f"its subPathExpr uses the {write.resource.kind} {write.name}"
                message += ", so it may not find its data when it starts again"
                yield unknown("data-at-risk", change.census.workload_of(pods), message)


def _mounted_file_unknowns(change: Change, replaced: set[Ref]) -> Iterator[Unknown]:
    """The unknowns for changed files in mounted ConfigMaps and Secrets. Such a change reaches all running pods at once.

    A program that is restarted for the change is assumed not to reload the file.
    """
    for write in change.writes:
        if write.resource not in (resources.CONFIG_MAPS, resources.SECRETS) or write.before is None:
            continue
        keys = changed_keys(write) & entries_of(write.before).keys()
        reached: dict[Ref, int] = {}
        for pods in change.census.pods(write.namespace) if keys else ():
            uses = (each for each in pods.live_uses if (each.kind, each.name) == (write.resource.kind, write.name))
            # A deletion affects only optional volumes. For other volumes, the node keeps the deleted object's files.
            is_reached = any(_uses_any(each, keys) and (write.after or each.is_optional) for each in uses)
            workload = change.census.workload_of(pods)
            if not is_reached or not pods.ready or workload in replaced or _is_deleted(change, workload):
                continue
            if pods.has_data or _services(change, write.namespace, pods.labels):
                reached[workload] = reached.get(workload, 0) + pods.ready
        if reached:
            names = format_names([f"{each.kind} {each.name}" for each in sorted(reached)])
            count = format_count(sum(reached.values()), "working pod")
            message = f"the change of {format_names(sorted(keys))} reaches {count} of {names} at once, as mounted files"
            yield unknown("ungated", ref_of(write), message)


def _is_deleted(change: Change, workload: Ref) -> bool:
    write = change.written.get(workload)
    return write is not None and write.after is None
