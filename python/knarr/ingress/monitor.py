"""Watches all routes on the leading master, and reports their faults: as Events for `knarr why`, and in a ConfigMap
for `knarr status`. So neither command has to read other namespaces, or anything of Traefik itself.
"""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from itertools import groupby
from typing import Any, Final

from knarr.client.http import HttpClient
from knarr.client.informer import Informer, VersionSink
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, INGRESS_CLASSES, INGRESSES, SECRETS, SERVICES
from knarr.conventions.faults import ref_of
from knarr.diagnosis import traefik_rules
from knarr.diagnosis.route_faults import ACME, Fault
from knarr.diagnosis.route_reports import TRAEFIK_DOWN
from knarr.ingress import certificates, dual_stack, health
from knarr.ingress.fault_events import FaultEvents
from knarr.ingress.issuer import Issuer
from knarr.ingress.key_pairs import key_pair_problem
from knarr.ingress.optional_kinds import is_served, watch_once_served
from knarr.ingress.readiness import Traefik
from knarr.ingress.route_checks import Facts, Key, find_faults
from knarr.ingress.settings import GATEWAY_CLASSES, GATEWAYS, IngressSettings
from knarr.ingress.traefik_options import TraefikOptions
from knarr.kits.objects import at, namespace_of
from knarr.kits.tasks import Latch, TaskSet
from knarr.kits.text.wording import one_line

PAUSE_SECONDS: Final = 0.5  # the shortest pause after a check
# The pause is this many times the check's CPU time, so that checks take at most a tenth of a core.
PAUSE_FACTOR: Final = 10
_ROUTE_KINDS: Final = ("HTTPRoute", "GRPCRoute", "TLSRoute")
_GATEWAY_RESOURCES: Final = (
    GATEWAYS,
    certificates.LISTENER_SETS,
    *(Resource(GATEWAYS.group, "v1", f"{kind.lower()}s", kind) for kind in _ROUTE_KINDS),
)
_ANNOTATIONS: Final = (traefik_rules.PREFIX, ACME, "kubernetes.io/ingress.class")


async def run(client: HttpClient, settings: IngressSettings) -> None:
    """The leading master's work for an enabled ingress. Runs until cancelled."""
    tasks, traefik = TaskSet("ingress"), Traefik(client)
    issuer = Issuer(client, settings, traefik) if settings.acme_email else None
    try:
        tasks.supervise("traefik", traefik.run)
        tasks.supervise("dual-stack", partial(dual_stack.run, client, traefik))
        if issuer:
            tasks.supervise("issuer", issuer.run)
        await tasks.supervise("routes", Monitor(client, settings, traefik, issuer).run)
    finally:
        await tasks.close()


class Monitor:
    def __init__(self, client: HttpClient, settings: IngressSettings, traefik: Traefik, issuer: Issuer | None) -> None:
        self._client = client
        self._settings = settings
        self._traefik = traefik
        self._issuer = issuer
        self._changed = Latch()
        self._summaries: dict[Resource, dict[Key, Any]] = {}  # what the checks need of each object
        traefik.listeners.append(self._changed.set)
        if issuer:
            issuer.on_failures_changed = self._changed.set

    async def run(self) -> None:
        """Runs until cancelled."""
        tasks, events = TaskSet("routes"), FaultEvents(self._client)
        try:
            tasks.supervise("events", events.informer.run)
            tasks.supervise("reports", events.run)
            informers = [
                self._informer(INGRESSES, partial(_trim_object, INGRESSES)),
                self._informer(INGRESS_CLASSES, lambda each: at(each, "spec", "controller") or ""),
                self._informer(SERVICES, _trim_service),
                self._informer(SECRETS, key_pair_problem, "owner!=helm"),  # Traefik ignores Helm's Secrets too.
            ]
            if self._settings.gateway_api:
                informers.append(self._informer(GATEWAY_CLASSES, lambda each: str(at(each, "spec", "controllerName"))))
                informers += [self._informer(each, partial(_trim_object, each)) for each in _GATEWAY_RESOURCES]
            for informer in informers:
                tasks.supervise(informer.resource.plural, partial(watch_once_served, self._client, informer))
            for informer in informers:
                if await is_served(self._client, informer.resource):
                    await informer.synced.wait()
            await self._traefik.wait_until_known()
            await tasks.supervise("checks", partial(self._check_after_changes, events))
        finally:
            await tasks.close()

    def _informer(self, resource: Resource, summarize: Callable[[Object], object], labels: str = "") -> Informer:
        known: dict[Key, Any] = {}
        self._summaries[resource] = known

        def on_change(key: Key, item: Object | None) -> None:
            if item is None:
                del known[key]
            elif (summary := summarize(item)) != known.get(key):
                known[key] = summary
            else:
                return
            self._changed.set()

        return Informer(self._client, resource, VersionSink(on_change), label_selector=labels, paced=True)

    async def _check_after_changes(self, events: FaultEvents) -> None:
        published = None
        while True:
            self._changed.clear()
            found, seconds = await asyncio.to_thread(_timed_check, self._facts())
            faults = [(_reference(route), fault) for route, each in found for fault in each]
            events.replace([*faults, *(self._issuer.faults() if self._issuer else ())])
            if (lines := status_lines(found)) != published:
                await health.publish(self._client, health.ROUTE_FAULTS, lines)
                published = lines
            await asyncio.sleep(max(PAUSE_SECONDS, PAUSE_FACTOR * seconds))
            await self._changed.wait()

    def _facts(self) -> Facts:
        """A copy of the facts, because the checks run in a thread."""
        summaries, traefik = self._summaries, self._traefik
        daemon_set, config_map = traefik.find(DAEMON_SETS), traefik.find(CONFIG_MAPS)
        return Facts(
            routes=[each for kind in (INGRESSES, *_GATEWAY_RESOURCES) for each in summaries.get(kind, {}).values()],
            options=TraefikOptions(daemon_set, config_map) if daemon_set and config_map else None,
            is_traefik_ready=bool(traefik.ready_pods()),
            addresses=frozenset(health.addresses_of(traefik.find(SERVICES))),
            has_acme=self._issuer is not None,
            services=dict(summaries[SERVICES]),
            secrets=dict(summaries[SECRETS]),
            ingress_classes={name: each for (_, name), each in summaries[INGRESS_CLASSES].items()},
            gateway_classes={name: each for (_, name), each in summaries.get(GATEWAY_CLASSES, {}).items()},
        )


def _timed_check(facts: Facts) -> tuple[list[tuple[Object, list[Fault]]], float]:
    began = time.thread_time()
    return find_faults(facts), time.thread_time() - began


def status_lines(found: list[tuple[Object, list[Fault]]]) -> list[str]:
    """The first fault of each route, up to a limit. TRAEFIK_DOWN is skipped, because `knarr status` detects it."""
    firsts = ((route, next((each for each in faults if each != TRAEFIK_DOWN), None)) for route, faults in found)
    lines = [(namespace_of(route), f"{ref_of(route)}: {fault.text}") for route, fault in firsts if fault]
    groups = ([line for _, line in group] for _, group in groupby(lines, lambda each: each[0]))
    return [one_line(each) for each in certificates.failure_lines(groups)]


def _reference(route: Object) -> Object:
    return ref_of(route).to_dict() | {"uid": route["metadata"]["uid"]}


def _trim_object(resource: Resource, item: Object) -> Object:
    """The object without the metadata that no check reads."""
    metadata = {key: item["metadata"].get(key) for key in ("namespace", "name", "uid", "generation")}
    annotations = item["metadata"].get("annotations") or {}
    metadata["annotations"] = {key: value for key, value in annotations.items() if key.startswith(_ANNOTATIONS)}
    content = {part: item.get(part) or {} for part in ("spec", "status")}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **content}


def _trim_service(service: Object) -> Object:
    ports = [{"name": each.get("name"), "port": each["port"]} for each in service["spec"].get("ports") or ()]
    spec = {"type": service["spec"].get("type"), "clusterIP": service["spec"].get("clusterIP"), "ports": ports}
    return {"metadata": _trim_object(SERVICES, service)["metadata"], "spec": spec}
