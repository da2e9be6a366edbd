"""Turns a project into Kubernetes' objects."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from graphlib import TopologicalSorter

from knarr.codec import yaml_dump
from knarr.compose.component import Component, convert_service, dependencies_of
from knarr.compose.keys import Keys, Report
from knarr.compose.names import NAME, reference_to
from knarr.compose.networks import project_policy
from knarr.compose.placement.templates import keep_together
from knarr.compose.reader import Project
from knarr.compose.service import Context, Service, Target
from knarr.kits.objects import Object, name_of


@dataclass(frozen=True, slots=True)
class Application:
    labels: dict[str, str]  # the labels of all the application's objects
    components: list[Component]  # each comes after the components that it depends on
    claims: list[Object]
    external_claims: list[str]
    policy: Object
    warnings: list[str]
    inactive: list[Component]  # the services of other profiles, which count only for the placement
    this_host: str  # the hostname label of this machine, if it is a node

    def objects(self) -> list[Object]:
        return [self.policy, *self.claims, *(item for each in self.components for item in each.objects())]


def convert(project: Project, target: Target) -> Application:
    """Convert a project into its objects. Raises one Refusal that lists every key that cannot work."""
    report = Report(list(project.warnings))
    context = Context(project, target, Keys(project.config, "", report))
    context.top.get("name")
    services = {title: Service(context, title) for title in context.top.section("services")}
    if not services:
        context.top.refuse("services", "no service is active", "add one, or choose a profile with --profile")
    dependencies = {title: dependencies_of(service) for title, service in services.items()}
    awaited: dict[str, set[str]] = defaultdict(set)
    for dependency in (each for own in dependencies.values() for each in own):
        awaited[dependency.title].add(dependency.condition)
    order = TopologicalSorter({title: [each.title for each in own] for title, own in dependencies.items()})
    components = [convert_service(services[title], awaited[title]) for title in order.static_order()]
    policy = project_policy(context)
    keep_together(components)
    _refuse_conflicts(components, context.top.section("services"))
    if not target.is_known:
        _warn_of_differences(components, context.top)
    for section in ("volumes", "secrets", "configs"):  # An entry that no service uses does nothing.
        context.top.section(section).skip_rest()
    context.top.report_unread()
    report.raise_refusals()
    return Application(
        labels=context.labels,
        components=components,
        claims=list(context.claims.values()),
        external_claims=sorted(context.external_claims),
        policy=policy,
        warnings=report.warnings,
        inactive=_inactive_components(project, target) if target.is_known else [],
        this_host=target.node,
    )


def manifests(application: Application, namespace: str = "") -> str:
    objects = application.objects()
    for item in objects if namespace else ():
        item["metadata"]["namespace"] = namespace
    return "---\n".join(map(yaml_dump, objects))


def _inactive_components(project: Project, target: Target) -> list[Component]:
    """The services of inactive profiles. Their mistakes are reported when their profile is used."""
    context = Context(project, target, Keys(project.every_profile, "", Report()))
    titles = [each for each in context.top.section("services") if each not in (project.config.get("services") or {})]
    return [convert_service(Service(context, title), set()) for title in titles]


def _refuse_conflicts(components: Sequence[Component], services: Keys) -> None:
    owners: dict[str, str] = {}
    for component in components:
        for what in _exclusive_names_and_ports(component):
            if what in owners:
                services.refuse(component.title, f"needs {what}, and so does {owners[what]}", "change one of them")
            owners[what] = component.title


def _exclusive_names_and_ports(component: Component) -> Iterator[str]:
    yield f"the name {component.name}"
    for item in (*component.names, *component.routes):
        if item["kind"] == "Service" and name_of(item) != item["metadata"]["labels"][NAME]:
            yield f"the name {name_of(item)}"
        if item["spec"].get("type") == "LoadBalancer":
            yield from (f"the port {port['name']}" for port in item["spec"]["ports"])
        if item["kind"] == "Ingress":
            yield f"the host name {item['spec']['rules'][0]['host']}"


def _warn_of_differences(components: Sequence[Component], top: Keys) -> None:
    """Warn about behaviour that `up` has and plain manifests lack."""
    if any(each.dependencies for each in components):
        top.warn("depends_on", "has no effect in manifests; all services start at once")
    if any(each.claims for each in components):
        top.warn("volumes", "only knarr fills a new volume with the image's files")
    for each in components:
        if each.restarts.is_job:
            top.section("services").warn(each.title, f"to run it again, first delete {reference_to(each.workload)}")
