"""Follows the APIServices in the store. Each APIService that names a Service gets a monitor. The other APIServices are
local, and the leader keeps them in sync with the served kinds."""

import threading
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from knarr import _core
from knarr.apiserver.aggregation.api_services import RESOURCE, group_version, is_available, is_remote
from knarr.apiserver.aggregation.documents import RemoteDocuments
from knarr.apiserver.aggregation.monitor import ApiServiceMonitor
from knarr.apiserver.aggregation.registration import LocalApiServiceWriter
from knarr.apiserver.discovery import ApiServiceIndex, GroupVersion, Priority
from knarr.apiserver.local import ANY_REVISION
from knarr.apiserver.openapi.documents import OpenApi
from knarr.apiserver.registry import Registry
from knarr.errors import NotFound
from knarr.kits.objects import Object, condition
from knarr.kits.prometheus import Counter, Family, Sample
from knarr.kits.system.presence import exists


@dataclass(frozen=True, slots=True)
class AggregatedApis:
    """What APIServices add to discovery and OpenAPI. An unavailable server is None in `remote`."""

    generation: int = 0
    priorities: Mapping[GroupVersion, Priority] = field(default_factory=dict)
    remote: Mapping[GroupVersion, RemoteDocuments | None] = field(default_factory=dict)

    @property
    def registered(self) -> ApiServiceIndex:
        resources = {version: None if each is None else each.resources for version, each in self.remote.items()}
        return ApiServiceIndex(self.priorities, resources)

    @property
    def openapi(self) -> dict[GroupVersion, OpenApi]:
        return {version: OpenApi() if each is None else each.openapi for version, each in self.remote.items()}


class Aggregator:
    """Tracks the APIServices. `snapshot` is replaced when an APIService or an aggregated server's documents change."""

    def __init__(self, server: Registry) -> None:
        """`server` may be a `Registry` or an `ApiServer`."""
        self.snapshot = AggregatedApis()
        self._registry = server
        self._core = _core.Aggregator(server.gateway)
        self._registration = LocalApiServiceWriter(server)
        self._api_services: dict[str, Object] = {}
        self._monitors: dict[str, ApiServiceMonitor] = {}
        self._stopping: list[ApiServiceMonitor] = []
        self._lock = threading.Lock()
        help_text = "How often an APIService has become unavailable."
        self._outages = Counter("aggregator_unavailable_apiservice_total", help_text, "name", "reason")

    def load_certificate(self, pki: Path) -> None:
        """Load the front proxy's client certificate, if there is one. Raises OSError, ValueError."""
        if exists(pki / "front-proxy-client.crt"):
            self._core.set_certificate(*((pki / f"front-proxy-client.{end}").read_bytes() for end in ("crt", "key")))

    def start(self) -> None:
        """Start to register local APIServices. Call this after the first `look`."""
        self._registration.start()

    def stop(self) -> None:
        """Stop all threads. Call this after the last `look`."""
        self._core.stop()
        self._registration.stop()
        monitors = [*self._monitors.values(), *self._stopping]
        for monitor in monitors:
            monitor.stop()
        for monitor in monitors:
            monitor.join()

    def look(self, term: int) -> None:
        """Read the changed APIServices, without waiting for their servers. `term` is 0 unless this master leads."""
        if (RESOURCE[0], "APIService") not in self._registry.plurals:  # The server was assembled without this kind.
            return
        found = {}
        for name, revision in self._registry.machinery.revisions(*RESOURCE):
            known = self._api_services.get(name)
            if known is None or int(known["metadata"]["resourceVersion"]) != revision:
                known = self._read(name)
            if known is not None:
                found[name] = known
        if found != self._api_services:
            self._count_outages(found)
            with self._lock:
                self._api_services = found
                self._update_monitors()
            self._publish()
        self._registration.notify(term, found)

    def metrics(self) -> list[Family]:
        samples = [Sample({"name": name}, int(not is_available(each))) for name, each in self._api_services.items()]
        help_text = "Whether an APIService is unavailable."
        return [Family("aggregator_unavailable_apiservice", "gauge", help_text, samples), self._outages.family()]

    def _count_outages(self, found: Mapping[str, Object]) -> None:
        self._outages.retain(found)
        for name, before in self._api_services.items():
            if name in found and is_available(before) and not is_available(found[name]):
                available = condition(found[name], "Available")
                self._outages.increment(name, available.get("reason", "UnknownReason"))

    def _read(self, name: str) -> Object | None:
        try:
            return self._registry.local.request("get", *RESOURCE, name=name, query=ANY_REVISION)
        except NotFound:
            return None

    def _update_monitors(self) -> None:
        remote = {name: each for name, each in self._api_services.items() if is_remote(each)}
        self._stopping = [monitor for monitor in self._stopping if monitor.is_alive()]
        for name in self._monitors.keys() - remote.keys():
            self._stopping.append(self._monitors.pop(name))
            self._stopping[-1].stop()
        for name, api_service in remote.items():
            if name in self._monitors:
                self._monitors[name].update(api_service)
            else:
                self._monitors[name] = ApiServiceMonitor(self._registry, self._core, api_service, self._publish)
                self._monitors[name].start()

    def _publish(self) -> None:
        with self._lock:
            priorities, remote = {}, {}
            for name, each in self._api_services.items():
                version, spec = group_version(each), each["spec"]
                priorities[version] = Priority(spec["groupPriorityMinimum"], spec["versionPriority"])
                if is_remote(each):
                    remote[version] = self._monitors[name].published if is_available(each) else None
            if (priorities, remote) != (self.snapshot.priorities, self.snapshot.remote):
                self.snapshot = AggregatedApis(self.snapshot.generation + 1, priorities, remote)
