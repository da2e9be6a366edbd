"""The server's components and settings for the built-in routes. These routes do not get the whole server."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from knarr import _core
from knarr.apiserver.admission_manifests import AdmissionManifests
from knarr.apiserver.aggregation import Aggregator
from knarr.apiserver.audit.backend import Backend
from knarr.apiserver.encryption.manager import EncryptionManager
from knarr.apiserver.history.keeper import HistoryKeeper
from knarr.apiserver.http import Request, Response, Route, StreamedResponse
from knarr.apiserver.metrics import server_metrics
from knarr.apiserver.options import Options
from knarr.apiserver.quota import SharedQuota
from knarr.apiserver.registry import Registry
from knarr.apiserver.usage import UsageCache, fetch_metrics
from knarr.apiserver.volume_metrics import volume_backup_metrics
from knarr.kits.objects import Object
lazy from knarr.apiserver.log_search.nodes import NodeList


class RouteContext:
    """The first argument of a built-in route's handler. `Options` describes the settings."""

    def __init__(
        self,
        store: _core.Store,
        registry: Registry,
        aggregator: Aggregator,
        quota: SharedQuota,
        encryption: EncryptionManager | None,
        history: HistoryKeeper,
        options: Options,
        version: Mapping[str, str],
    ) -> None:
        self.store = store
        self.registry = registry
        self.gateway = registry.gateway
        self.local = registry.local
        self.aggregator = aggregator
        self.quota = quota
        self.encryption = encryption
        self.history = history
        self.usage = UsageCache(lambda node, seconds: fetch_metrics(self.pki_dir, node, seconds))
        self.version = version
        self.store_dir = options.store_dir or None
        self.pki_dir = options.pki_dir or None
        self.address = options.address
        self.settings = options.settings
        self.host_settings = options.host_settings  # The server replaces it when a synced setting changes.
        self.shares = options.shares
        self.logs = options.logs
        self.log_nodes: NodeList | None = None  # Loaded at the first search in an external log store.
        self.security = options.security
        self.security_fingerprints = options.security_fingerprints
        self.admission_manifests = AdmissionManifests(registry.machinery, options.admission)
        self.controllers_in_process = options.controllers_in_process
        self.flags = options.flags
        self.started_at = time.time()
        self.host = options.host
        self.host_metrics = options.host.metrics
        self.received_ledger = b""  # The JSON that another master's notifier has last sent.

        # The following attributes are only set in a running server.
        self.port = 0
        self.scheduler: _core.Scheduler | None = None
        self.audit_backends: list[Backend] = []

    @property
    def group(self) -> Object | None:
        return self.host.group() if self.host.group else None

    def is_disabled(self, part: str) -> bool:
        return part in self.settings.get("disable", ())

    def fingerprints(self) -> dict[str, str]:
        """Fingerprints of the security settings and the active admission manifests. They must match on all masters."""
        return {**self.security_fingerprints, **self.admission_manifests.fingerprints()}

    def refresh_metrics(self) -> None:
        """Update the metrics that the gateway does not count itself."""
        text = server_metrics(self.store, self.quota, self.aggregator, self.scheduler, self.version)
        text += _core.Machinery.mutation_metrics() + self.admission_manifests.metrics()
        text += volume_backup_metrics(self.local) + self.history.metrics()
        self.gateway.set_metrics("store", text + self.host_metrics())


@dataclass(frozen=True, slots=True)
class BuiltInRoute(Route):
    """A route whose handler gets the `RouteContext`. Users' routes get the `ApiServer`."""

    handler: Callable[[RouteContext, Request], Response | StreamedResponse]


def is_on_etcd(context: RouteContext) -> bool:
    return bool(context.shares)
