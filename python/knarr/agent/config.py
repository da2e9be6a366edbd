"""The settings of an agent. No other module of this package reads flags or the environment."""

import signal
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path

from knarr.kits.system.directory_probe import Directory
from knarr.kits.system.paths import short_id
from knarr.logs.settings import LogSettings
from knarr.network.virtual.pool import VirtualConfig
from knarr.settings.declarations import Settings

from .forwarder import Forwarder

SHUTDOWN_SIGNAL = signal.SIGUSR1
"""Tells the agent that the host shuts down: it stops its pods and exits."""


@dataclass(frozen=True, kw_only=True)
class AgentConfig:
    """The settings of one node, and the files and addresses that its host gives it."""

    settings: Settings = field(default_factory=Settings)  # A new setting needs no field of its own here.
    kubeconfig: Path  # The kubeconfig's user is system:node:NODE_NAME.
    node_name: str
    node_ip: str
    data_dir: Path
    runtime: str = "cri"  # "cri", "docker" or "hollow"
    cri_endpoint: str = ""  # "unix:///path" of a runtime with its own CNI; "" starts knarr's containerd.
    docker_endpoint: str = ""  # "unix:///path", or "" for Docker's default
    sandbox_image: str = "knarr.dev/pause:1"
    cluster_dns: tuple[str, ...] = ()  # the nameservers of ClusterFirst pods
    pod_cidr: str = ""  # This range overrides the Node's spec.podCIDR.
    bridge: str = "knarr0"
    cni_bin_dirs: tuple[str, ...] = ("/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")
    port: int = 10250  # 0 starts no node server.
    bind: str = "0.0.0.0"
    # If set, /healthz is served on this port of 127.0.0.1. The node server then also listens on 127.0.0.1 at `port`,
    # whatever `bind` is.
    healthz_port: int = 0
    tls_cert: Path | None = None
    tls_key: Path | None = None
    client_ca: Path | None = None
    pki_dir: Path | None = None  # The metrics report when the certificates in this directory expire.
    renewal_failures: Path | None = None  # a file with the number of failed certificate renewals
    labels: Mapping[str, str] = field(default_factory=dict)  # The labels are set at every start.
    taints: Sequence[Mapping[str, str]] = ()  # The taints are set only on a new Node.
    system_reserved_memory: int = 100 << 20  # withheld from pods, unless eviction_hard sets memory.available
    resolv_conf: Path = Path("/etc/resolv.conf")
    dns_stub_domains: Mapping[str, Sequence[tuple[str, int]]] = field(default_factory=dict)
    log_max_bytes: int = 10 << 20
    log_max_files: int = 5
    allowed_unsafe_sysctls: tuple[str, ...] = ()
    eviction_hard: Mapping[str, str] | None = None  # thresholds by eviction signal; None for the defaults
    host_paths: bool = False  # whether to provide /var/lib/kubelet and the like; see kubelet_directories.py
    proxy_kubeconfig: Path | None = None  # None turns off the service proxy, DNS, routes and policies.
    dns_address: str = ""  # the Service address at which this node answers DNS queries
    api_address: str = ""  # the address of the Service `kubernetes`
    cluster_ports: tuple[int, ...] = ()  # TCP ports of this host that no Service or pod may take
    virtual_addresses: VirtualConfig | None = None
    cluster_servers: tuple[tuple[str, int], ...] = ()  # reserved (host, port) pairs of other hosts; "" means every host
    logs: LogSettings | None = None  # None turns off the log store.
    own_logs: Mapping[str, Path] = field(default_factory=dict)  # log files of knarr's processes, by name
    volumes_path: Path | None = None  # an existing directory for new `local-path` volumes
    node_ipv6: str = ""  # the node's second address in a cluster with IPv6; "" detects it
    directories: tuple[Directory, ...] = ()  # the directories that this host writes to; the agent reports their faults
    shared_settings: Mapping[str, str] = field(default_factory=dict)  # see conventions/shared_settings.py
    # This host's forwarder to the masters. It is the server in both `kubeconfig` and `proxy_kubeconfig`.
    _forwarder: Forwarder | None = None

    @property
    def real(self) -> bool:
        """Whether the runtime runs real containers instead of simulating them."""
        return self.runtime != "hollow"

    @property
    def own_network(self) -> bool:
        """Whether this agent sets the CNI directories. Hollow pods have none, and an existing CRI runtime has its
        own."""
        return self.real and not self.cri_endpoint

    @property
    def builtin_network(self) -> bool:
        """Whether this agent connects pods with its own bridge, instead of leaving that to an add-on."""
        return self.own_network and "pod-network" not in self.settings.disable

    @property
    def cni_dir(self) -> Path:
        """The directory with the CNI configuration (net.d) and the allocated addresses (ipam)."""
        return self.data_dir / "agent" / "cni"

    @property
    def pods_dir(self) -> Path:
        """The directory with each pod's volumes, hosts file and termination messages."""
        return self.data_dir / "agent" / "pods"

    @property
    def volumes_dir(self) -> Path:
        """Where new volumes of the class `local-path` are created. The Node object contains this path."""
        return self.volumes_path or self.data_dir / "volumes"

    @property
    def logs_dir(self) -> Path:
        """The directory of container logs: NAMESPACE_NAME_UID/CONTAINER/ATTEMPT.log."""
        return self.data_dir / "agent" / "logs"

    @property
    def log_store_dir(self) -> Path:
        """The directory of the log store, which keeps logs after their pods are gone."""
        return self.data_dir / "agent" / "log-store"


def restic_caches(config: AgentConfig) -> Path:
    """The directory with a cache for each volume that was backed up."""
    return config.data_dir / "agent" / "restic-cache"


def instance_id(config: AgentConfig) -> str:
    """The id that marks this agent's sandboxes, cgroups and network links. The id stays the same across restarts."""
    return _instance_id(config.data_dir, config.node_name)


@lru_cache  # Each pod needs the id several times, and resolving the path is slow.
def _instance_id(data_dir: Path, node_name: str) -> str:
    return short_id(str(data_dir.resolve()), node_name)
