"""The arguments with which a server is opened and started."""

import operator
from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any

from knarr.apiserver.audit import AuditOptions
from knarr.apiserver.history.options import HistoryOptions
from knarr.apiserver.quota import MasterQuota
from knarr.conventions.ipv6 import Ipv6Ranges
from knarr.kits import log_format
from knarr.kits.objects import Object
from knarr.logs.settings import LogSettings
from knarr.settings.declarations import Settings

NODE_PORTS = (30000, 32767)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostHooks:
    """Callbacks into the program that runs the server. The defaults suit a standalone server."""

    metrics: Callable[[], str] = str  # Returns extra text to append to /metrics.
    # Returns whether other masters may have a different CA key or token key, because of a key rotation.
    is_rotating_keys: Callable[[], bool] = bool
    group: Callable[[], Object] | None = None  # Returns this master's group: id, recoveries, founded.
    on_peer_group: Callable[[Any], None] | None = None  # Gets the group that another master announces.
    set_log_level: Callable[[str], None] = log_format.set_level
    compute: Callable[[Callable[[], bytes]], bytes] = operator.call  # Calls its argument, maybe in another process.
    verdict: Callable[[str], Object] | None = None  # Returns the faults of the scope `all` or `host`.
    notifier_state: Callable[[], bytes] = bytes  # Returns the JSON that this master's notifier has published, if any.
    # Adds the host's own rules to the configuration in `Options.login`, and returns the result.
    restrict_login: Callable[[bytes], bytes] = bytes
    # Takes the Namespace kube-system, and returns the pod ranges. No Service range may overlap them.
    pod_ranges: Callable[[Object], Sequence[str]] | None = None


@dataclass(frozen=True, slots=True)
class Options:
    """The settings of one server.

    `pki_dir` contains the ca, apiserver, kubelet-client and sa files (.crt, .key). Aggregated APIs also need
    front-proxy-ca.crt and the front-proxy-client files.
    """

    store_dir: str  # With etcd, the directory is used only for snapshots.
    pki_dir: str
    address: str
    port: int
    service_cidr: str
    pod_ranges: tuple[str, int] | None = None  # Pod network and per-node prefix length. If None, nodes get no range.
    fsync: bool = True
    host_settings: Settings = field(default_factory=Settings)  # A new setting needs no field of its own here.
    settings: Mapping[str, Any] = field(default_factory=dict)  # Joining hosts inherit these settings.
    member: Mapping[str, Any] | None = None  # The Raft membership, for `_core.Store.open`.
    etcd: Mapping[str, Any] | None = None  # The external store, for `_core.Store.connect`.
    shares: Mapping[str, Any] = field(default_factory=dict)  # The etcd settings that joining masters inherit.
    node_ports: tuple[int, int] = NODE_PORTS  # The first and the last NodePort.
    logs: LogSettings = field(default_factory=LogSettings)
    security: Mapping[str, Any] = field(default_factory=dict, repr=False)  # Joining masters inherit these settings.
    # Masters compare `security` by these fingerprints.
    security_fingerprints: Mapping[str, str] = field(default_factory=dict)
    encrypt_new: bool = False  # Whether an empty store starts with encryption.
    audit: AuditOptions | None = None
    login: tuple[bytes, Sequence[str]] | None = None  # The arguments of `_core.Gateway.set_authentication`.
    admission: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)  # The settings of plugins, by name.
    # The cluster's id, the member's id, and a log entry that the store must hold, for `_core.Store.open`.
    checkpoint: tuple[int, int, int] | None = None
    quota: MasterQuota | None = None  # The store quota that this master allows.
    _: KW_ONLY
    host: HostHooks = field(default_factory=HostHooks)
    issuers: Sequence[str] = ()  # The accepted issuers of ServiceAccount tokens. New tokens name the first.
    audiences: Sequence[str] = ()  # The audiences of the API; by default, the first issuer.
    controllers_in_process: bool = False
    flags: Mapping[str, str] = field(default_factory=dict)  # What /flagz shows.
    disabled_plugins: Sequence[str] = ()  # The admission plugins that do not run.
    schedules: bool = True  # Whether `start` starts the scheduler.
    listens: bool = True  # Whether `start` opens the port. Otherwise the caller uses `gateway.serve`.
    bare: bool = False  # Whether to create only the initial objects that kube-apiserver creates.
    history: HistoryOptions | None = None  # Where changes are recorded. None turns recording off.
    # The IPv6 ranges to add if the cluster has none: at most one pod range and one Service range.
    ipv6: Ipv6Ranges | None = None
