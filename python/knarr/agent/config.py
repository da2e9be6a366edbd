"""The settings of an agent. No other module of this package reads flags or the environment."""

from __future__ import annotations

import signal
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path

from knarr.kits.system.paths import short_id
from knarr.logs.settings import LogSettings

SHUTDOWN_SIGNAL = signal.SIGUSR1
"""Tells the agent that the host shuts down: it stops its pods and exits."""
LEVEL = "v1.34.2"
"""The Kubernetes level this agent serves; reported as nodeInfo.kubeletVersion."""


@dataclass(frozen=True, kw_only=True)
class AgentConfig:
    """One node.

    kubeconfig: path of a kubeconfig whose user is system:node:NODE_NAME.
    node_ip: the address of the node, IPv4 or IPv6 text. data_dir: the folder everything of this agent lives in.
    runtime: "cri", "docker" or "hollow". docker_endpoint: "unix:///path", "" for Docker's usual one.
    cri_endpoint: "" starts and supervises a containerd below data_dir; otherwise
    "unix:///path" of a runtime that is used as it is (its CNI configuration too).
    cluster_dns: addresses written into resolv.conf of ClusterFirst pods, () for none.
    cluster_cidr: where all pods of the cluster are; this node's own range is its Node's spec.podCIDR, unless
    pod_cidr names one.
    port: where the node server listens (registered in the Node's daemonEndpoints), 0: none is started.
    tls_cert, tls_key, client_ca: files of that server. pki_dir: the certificates whose expiry the metrics show.
    renewal_failures: the file with the number of their failed renewals.
    labels: the Node has them whenever the agent starts. taints: a new Node begins with them (key, value, effect).
    eviction_hard: below what the node evicts pods, by a kubelet's signals (quantities, percentages); None: its
    defaults. host_paths: whether this agent has the folders that there is one of on a machine (hostpaths.py).
    system_reserved: quantities by resource name that pods cannot request. pod_max_pids: None for no limit.
    system_reserved_memory: bytes that are not allocatable either, unless eviction_hard has memory.available.
    pod_routing: "auto" routes directly within a subnet and tunnels between subnets; "vxlan" always tunnels.
    proxy_kubeconfig: of the user system:kube-proxy; None runs no service proxy, DNS, routes or policies.
    dns_address: the Service address at which this node answers DNS queries. api_address: that of `kubernetes`.
    cluster_ports: further TCP ports of this host that no Service or pod may take. cluster_servers: the same for other
    hosts, as host and port; the host "" stands for all.
    logs: None runs no log store. own_logs: the files of knarr's processes that it collects too, by their names.
    volumes_path: an existing directory for new `local-path` volumes; None: `volumes` in data_dir.
    """

    kubeconfig: Path
    node_name: str
    node_ip: str
    data_dir: Path
    runtime: str = "cri"
    cri_endpoint: str = ""
    docker_endpoint: str = ""
    sandbox_image: str = "knarr.dev/pause:1"
    cluster_dns: tuple[str, ...] = ()
    cluster_domain: str = "cluster.local"
    cluster_cidr: str = "10.244.0.0/16"
    pod_cidr: str = ""
    bridge: str = "knarr0"
    cni_bin_dirs: tuple[str, ...] = ("/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")
    port: int = 10250
    bind: str = "0.0.0.0"
    tls_cert: Path | None = None
    tls_key: Path | None = None
    client_ca: Path | None = None
    pki_dir: Path | None = None
    renewal_failures: Path | None = None
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: Sequence[Mapping[str, str]] = ()
    max_pods: int = 110
    system_reserved_memory: int = 100 << 20
    resolv_conf: Path = Path("/etc/resolv.conf")
    dns_stub_domains: Mapping[str, Sequence[tuple[str, int]]] = field(default_factory=dict)
    log_max_bytes: int = 10 << 20
    log_max_files: int = 5
    allowed_unsafe_sysctls: tuple[str, ...] = ()
    eviction_hard: Mapping[str, str] | None = None
    host_paths: bool = False
    system_reserved: Mapping[str, str] = field(default_factory=dict)
    pod_max_pids: int | None = None
    pod_routing: str = "auto"
    proxy_kubeconfig: Path | None = None
    dns_address: str = ""
    api_address: str = ""
    cluster_ports: tuple[int, ...] = ()
    cluster_servers: tuple[tuple[str, int], ...] = ()
    logs: LogSettings | None = None
    own_logs: Mapping[str, Path] = field(default_factory=dict)
    volumes_path: Path | None = None

    @property
    def real(self) -> bool:
        """Whether there are real containers."""
        return self.runtime != "hollow"

    @property
    def own_network(self) -> bool:
        """Whether this agent configures the pod network. Hollow pods have none, and an existing CRI runtime has its
        own."""
        return self.real and not self.cri_endpoint

    @property
    def cni_dir(self) -> Path:
        """net.d with the runtime's CNI configuration, ipam with the addresses in use."""
        return self.data_dir / "agent" / "cni"

    @property
    def pods_dir(self) -> Path:
        """Volumes, etc-hosts and termination messages, by pod uid."""
        return self.data_dir / "agent" / "pods"

    @property
    def volumes_dir(self) -> Path:
        """Where new volumes of the class `local-path` are created. The Node object contains this path."""
        return self.volumes_path or self.data_dir / "volumes"

    @property
    def logs_dir(self) -> Path:
        """CRI logs: NAMESPACE_NAME_UID/CONTAINER/ATTEMPT.log."""
        return self.data_dir / "agent" / "logs"

    @property
    def log_store_dir(self) -> Path:
        """The collected logs, which outlive their pods."""
        return self.data_dir / "agent" / "log-store"


def instance_id(config: AgentConfig) -> str:
    """The id that marks the sandboxes, cgroups and links of this node's agent. It survives restarts."""
    return _instance_id(config.data_dir, config.node_name)


@lru_cache  # asked for several times a pod, and each look at the folder's real name costs as much as a request
def _instance_id(data_dir: Path, node_name: str) -> str:
    return short_id(str(data_dir.resolve()), node_name)
