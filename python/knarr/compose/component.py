"""Turns one service into its objects."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from knarr.compose import container, networks, pod, ports, security
from knarr.compose.builds import Build, read_build
from knarr.compose.keys import Keys
from knarr.compose.mounts import Mounts
from knarr.compose.names import without_empty
from knarr.compose.restarts import COMPLETED, HEALTHY, STARTED, Restarts, read_restarts
from knarr.compose.service import Service
from knarr.compose.updates import Updates, read_updates
from knarr.compose.variables import Variables
from knarr.conventions.docker_habits import FILL_VOLUMES, USER_NAME
from knarr.kits.objects import Object, at, name_of

#: A pod template's annotation with the inodes of the mounted files. After an editor replaces a file, its mount still
#: shows the old file. The new inode changes the template, so `up` restarts the pod.
MOUNTED_FILES: Final = "knarr.dev/mounted-inodes"
#: Without a health check, a container counts as working once it has run for this long.
SETTLE_SECONDS: Final = 3
#: In a rolling update, an old pod keeps serving for this long, so that the proxies have time to drop it.
DRAIN_SECONDS: Final = 3
#: With a grace period of 0, a pod would leave the API before its container has ended. Its successor could then write to
#: the same volume at the same time.
GRACE_SECONDS_MIN: Final = 1


class Dependency(NamedTuple):
    title: str
    condition: str
    restart: bool  # whether to restart when the other service is replaced


@dataclass(slots=True)
class Component:
    """A service's objects, and what `up` must know to start it."""

    title: str
    workload: Object
    data: list[Object]  # the service's Secrets and ConfigMaps
    names: list[Object]  # the service's headless Services
    routes: list[Object]  # the service's other Services, its Ingress and its NetworkPolicy
    claims: list[str]
    needs_this_machine: bool  # whether the service has a bind mount
    build: Build | None
    dependencies: list[Dependency]
    restarts: Restarts
    is_awaited: bool  # whether another service waits for this one to complete
    health_seconds_max: int  # 0 if the service has no health check

    @property
    def name(self) -> str:
        return name_of(self.workload)

    @property
    def template(self) -> Object:
        template: Object = self.workload["spec"]["template"]
        return template

    @property
    def container(self) -> Object:
        first: Object = self.template["spec"]["containers"][0]
        return first

    def objects(self) -> list[Object]:
        return [*self.data, *self.names, self.workload, *self.routes]


def dependencies_of(service: Service) -> list[Dependency]:
    """A service's dependencies in the active profiles. Compose has rejected the file if a required one is missing."""
    section = service.keys.section("depends_on")
    active = service.context.top.section("services").values
    dependencies = []
    for title in section:
        keys = section.section(title)
        dependency = Dependency(title, keys.get("condition", STARTED), keys.get("restart", False))
        if not keys.get("required", True) and title in active:
            keys.warn("required", f"has no effect while {title} is active; `up` stops if that fails")
        if title in active:
            dependencies.append(dependency)
    return dependencies


def convert_service(service: Service, awaited: set[str]) -> Component:
    """Convert one service.

    awaited: the `depends_on` conditions that other services require of this service.
    """
    keys = service.keys
    keys.get("profiles")  # Only mark the key as read, because Compose has already applied the profiles.
    replicas = _replicas(keys)
    variables = Variables(service)
    mounts = Mounts(service, replicas)
    health = container.health_check(service, variables, is_awaited=HEALTHY in awaited)
    has_host_network = networks.network_mode(service) == "host"
    published = _published_ports(service, has_host_network)
    declared = [*published, *ports.exposed_ports(keys)]
    site = ports.read_site(service, declared)
    open_ports = [*published, *([site.port] if site else [])]
    names = ports.port_names(published, site)
    serves = bool(declared or site or (health and health.is_stated))
    restarts = read_restarts(service, awaited, serves=serves, is_public=bool(open_ports))
    if health and not health.is_stated and restarts.is_job and not restarts.serves and HEALTHY not in awaited:
        health = None  # A task ignores its image's health check, which may be meant for a server with the same image.
    is_exclusive = mounts.has_writable_data or has_host_network or any(port.address for port in published)
    updates = read_updates(service, restarts.is_job, starts_first=bool(open_ports) and not is_exclusive)
    mounts.warn_of_downtime(stops_first=bool(open_ports) and not updates.starts_first and not restarts.is_job)
    health_seconds = health.seconds_max if health else 0

    lifecycle = container.hooks(keys, variables)
    grace_seconds = max(container.seconds(keys.get("stop_grace_period", "10s")), GRACE_SECONDS_MIN)
    if updates.starts_first and "preStop" not in lifecycle:
        lifecycle["preStop"] = {"sleep": {"seconds": DRAIN_SECONDS}}
        grace_seconds += DRAIN_SECONDS
    is_inner_server = bool(declared or awaited) and not (restarts.is_job or is_exclusive)
    if is_inner_server and not _sets_update_order(
        keys
    ):  # The release itself drains such a server, so its template needs no preStop sleep.
        updates = updates._replace(starts_first=True)
    main = {"name": service.name, **container.image_fields(service), **container.command_fields(service, variables)}
    main |= variables.container_fields() | without_empty(
        ports=ports.container_ports(open_ports if has_host_network else [*declared, *open_ports], names),
        readinessProbe=health and health.probe,
        lifecycle=lifecycle,
        resources=container.resources(keys),
        securityContext=security.container_security(keys),
        volumeMounts=mounts.mounts(),
    )
    template = _template(service, main, mounts, has_host_network)
    template["spec"] |= {"terminationGracePeriodSeconds": grace_seconds, **restarts.pod_fields()}
    if restarts.is_job:
        workload = _job(service, template, replicas, restarts)
    else:
        workload = _deployment(service, template, replicas, updates, health_seconds)
    container.record_image(service, workload)
    return Component(
        title=service.title,
        workload=workload,
        data=[*variables.secrets(), *mounts.files.objects()],
        names=_name_services(service),
        routes=[
            *ports.published_services(service, published, names),
            *(ports.site_objects(service, site) if site else []),
            *networks.service_policies(service, names),
        ],
        claims=mounts.claims,
        needs_this_machine=mounts.needs_this_machine,
        build=read_build(service),
        dependencies=dependencies_of(service),
        restarts=restarts,
        is_awaited=COMPLETED in awaited,
        health_seconds_max=health_seconds,
    )


def _sets_update_order(keys: Keys) -> bool:
    sections = (at(keys.values, "deploy", name) or {} for name in ("update_config", "rollback_config"))
    return any(each.keys() & {"order", "parallelism"} for each in sections)


def _replicas(keys: Keys) -> int:
    deploy = keys.section("deploy")
    if deploy.get("mode", "replicated") != "replicated":
        deploy.refuse("mode", "only `replicated` is supported", "write a DaemonSet (docs/guides/workloads.md)")
    return int(keys.get("scale", deploy.get("replicas", 1)))


def _published_ports(service: Service, has_host_network: bool) -> list[ports.Port]:
    published = ports.read_ports(service)
    if published and has_host_network:
        service.keys.warn("ports", "has no effect in the host's network, as with Docker")
    return [] if has_host_network else published


def _template(service: Service, main: Object, mounts: Mounts, has_host_network: bool) -> Object:
    keys = service.keys
    spec = {
        "containers": [main],
        # Compose's containers get no token, and no variables such as WEB_PORT.
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        **without_empty(volumes=mounts.volumes()),
        **pod.name_fields(keys, has_host_network),
        **pod.placement_fields(keys, service.context.target.node if mounts.needs_this_machine else ""),
        **security.pod_security(keys, has_host_network),
    }
    user = security.user_name(keys)
    if user and not service.context.target.is_known:
        keys.warn("user", f"only knarr runs it as {user}; for other clusters, write that user's number")
    requests = {FILL_VOLUMES: ",".join(mounts.filled), USER_NAME: user, MOUNTED_FILES: " ".join(mounts.inodes)}
    annotations = pod.pod_annotations(keys) | without_empty(**requests)
    labels = service.labels | networks.network_labels(service)
    return {"metadata": without_empty(labels=labels, annotations=annotations), "spec": spec}


def _job(service: Service, template: Object, replicas: int, restarts: Restarts) -> Object:
    counts = {} if replicas == 1 else {"completions": replicas, "parallelism": replicas}
    return service.new_object("Job", spec={"template": template, **counts, **restarts.job_fields()})


def _deployment(service: Service, template: Object, replicas: int, updates: Updates, health_seconds: int) -> Object:
    rolling = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    spec = {
        "replicas": replicas,
        "selector": {"matchLabels": service.labels},
        "strategy": rolling if updates.starts_first else {"type": "Recreate"},
        "template": template,
        **updates.deadline_fields(health_seconds),
    }
    if ready_seconds := max(updates.monitor_seconds, 0 if health_seconds else SETTLE_SECONDS):
        spec["minReadySeconds"] = ready_seconds
    deployment = service.new_object("Deployment", spec=spec)
    deployment["metadata"] |= without_empty(annotations=updates.annotations())
    return deployment


def _name_services(service: Service) -> list[Object]:
    items = [ports.name_service(service, *each) for each in _names(service)]
    return list({repr(item): item for item in items if item}.values())


def _names(service: Service) -> Iterator[tuple[Keys, str, str]]:
    """The service's names in Docker's DNS. Yields (Compose mapping, key that sets the name, name) for each."""
    keys = service.keys
    yield keys, "", service.title
    if name := keys.get("container_name"):
        yield keys, "container_name", name
    if ports.is_label(hostname := keys.get("hostname", "").lower()) and hostname != "localhost":
        yield keys, "hostname", hostname
    for network in map(keys.section("networks").section, networks.networks_of(service)):
        for alias in network.get("aliases", ()):
            yield network, "aliases", alias
    for other, alias in service.context.link_aliases.get(service.title, ()):
        yield other, "links", alias
