"""The part of a server that the built-in routes may use."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from knarr import _core
from knarr.apiserver.aggregation import Aggregator
from knarr.apiserver.audit.backend import Backend
from knarr.apiserver.encryption.manager import EncryptionManager
from knarr.apiserver.local import Local
from knarr.apiserver.quota import SharedQuota
from knarr.apiserver.usage import UsageCache
from knarr.kits.objects import Object
from knarr.logs.settings import LogSettings


class RouteContext(Protocol):
    """`ApiServer` implements it. `Options` and `HostHooks` describe the settings and callbacks."""

    store: _core.Store
    gateway: _core.Gateway
    local: Local
    aggregator: Aggregator
    quota: SharedQuota
    usage: UsageCache
    encryption: EncryptionManager | None
    scheduler: _core.Scheduler | None
    audit_backends: list[Backend]
    store_dir: str | None
    pki_dir: str | None
    address: str
    port: int
    settings: Mapping[str, Any]
    shares: Mapping[str, Any]
    security: Mapping[str, Any]
    security_fingerprints: Mapping[str, str]
    logs: LogSettings
    controllers_in_process: bool
    hear_of_group: Callable[[Any], None] | None
    set_log_level: Callable[[str], None]

    @property
    def kinds(self) -> list[Object]: ...
    @property
    def generation(self) -> int: ...
    @property
    def group(self) -> Object | None: ...
    def publish(self) -> None: ...


def is_on_etcd(server: RouteContext) -> bool:
    return bool(server.shares)
