"""Lets a project's old and new versions run side by side, and finds the conflicts that prevent that. Pure."""

from collections.abc import Iterator, Mapping, Sequence

from knarr.compose.component import Component
from knarr.compose.names import reference_to
from knarr.compose.stored import WORKLOADS
from knarr.kits.objects import Object, at, name_of


def keep_port_names(component: Component, present: Mapping[str, Object]) -> None:
    """Rename the new pods' ports to match the present Services' `targetPort`, because Services are updated last."""
    taken = {each.get("name") for each in component.container.get("ports", ())}
    wanted = [(new["targetPort"], old["targetPort"]) for new, old in _same_ports(component, present)]
    settled = {new for new, old in wanted if new == old}
    renamed: dict[str, str] = {}
    for new, old in wanted:
        if new not in settled and isinstance(old, str) and old not in taken:
            renamed[new] = old
            settled.add(new)
            taken.add(old)
    for holder, key in _port_references(component):
        holder[key] = renamed.get(holder[key], holder[key])


def _same_ports(component: Component, present: Mapping[str, Object]) -> Iterator[tuple[Object, Object]]:
    """The new and the present form of each port that a service's Services already have."""
    for service in (each for each in component.routes if each["kind"] == "Service"):
        earlier = {each["name"]: each for each in at(present.get(reference_to(service)), "spec", "ports") or ()}
        yield from ((each, earlier[each["name"]]) for each in service["spec"]["ports"] if each["name"] in earlier)


def _port_references(component: Component) -> Iterator[tuple[Object, str]]:
    yield from ((each, "name") for each in component.container.get("ports", ()) if "name" in each)
    for item in component.routes:
        if item["kind"] == "Service":
            yield from ((each, "targetPort") for each in item["spec"]["ports"])
        elif item["kind"] == "NetworkPolicy":
            yield from ((each, "port") for rule in item["spec"].get("ingress", ()) for each in rule.get("ports", ()))


def widened(policy: Object, present: Object | None) -> Object:
    """A policy that allows everything that either the present policy or the new one allows."""
    new, old = policy["spec"], at(present, "spec") or {"policyTypes": ["Ingress"]}
    spec = {
        "podSelector": new["podSelector"],
        "policyTypes": [each for each in new["policyTypes"] if each in old["policyTypes"]],
    }
    for key in map(str.lower, spec["policyTypes"]):
        kept = old.get(key) or []
        if rules := [*kept, *(each for each in new.get(key, ()) if each not in kept)]:
            spec[key] = rules
    return policy | {"spec": spec}


def predecessors(component: Component, present: Object | None, leaving: Sequence[Object]) -> list[Object]:
    """The leaving workloads that must stop before a component starts, as when a service with a volume is renamed.

    A volume or port that the component already shares with a leaving workload is no conflict. A task's volume is no
    conflict either, because a task shares its volumes with running services anyway.
    """
    is_task = component.restarts.is_job and not component.restarts.serves
    gained = (
        set()
        if is_task
        else _exclusive_resources(component.workload) - (_exclusive_resources(present) if present else set())
    )
    workloads = (each for each in leaving if each["kind"] in WORKLOADS)
    return [each for each in workloads if name_of(each) == component.name or gained & _exclusive_resources(each)]


def _exclusive_resources(workload: Object) -> set[tuple[str, object]]:
    """What only one service at a time should use: the host's network, host ports, and writable volumes."""
    spec = workload["spec"]["template"]["spec"]
    container = spec["containers"][0]
    written = {each["name"] for each in container.get("volumeMounts") or () if not each.get("readOnly")}
    held: set[tuple[str, object]] = {("network", "")} if spec.get("hostNetwork") else set()
    held |= {("port", each["hostPort"]) for each in container.get("ports") or () if each.get("hostPort")}
    for volume in (each for each in spec.get("volumes") or () if each["name"] in written):
        sources = {"claim": at(volume, "persistentVolumeClaim", "claimName"), "path": at(volume, "hostPath", "path")}
        held |= {(kind, source) for kind, source in sources.items() if source}
    return held


def public_addresses(route: Object | None) -> set[object]:
    """A route's published ports or host names. Each of them can belong to only one object."""
    if at(route, "kind") == "Ingress":
        return {each.get("host") for each in at(route, "spec", "rules") or ()}
    if at(route, "spec", "type") == "LoadBalancer":
        return {(each.get("protocol", "TCP"), each["port"]) for each in at(route, "spec", "ports")}
    return set()
