"""A host's complete settings: its identity, what `knarr.settings` declares, and the values that follow from both."""

import dataclasses
import ipaddress
import json
from dataclasses import dataclass
from typing import Any

from knarr.cluster.address import bracket_ipv6
from knarr.cluster.paths import Paths, paths_of, write_private
from knarr.cluster.settings.recorded_fields import RecordedFields
from knarr.settings import parsing, registration
from knarr.settings.declarations import Settings
from knarr.settings.setting import flag_of, setting, settings_of, whole_value

FORMAT = 1  # The data directory's format version. Raise it when older releases cannot use the directory.
NODE_PREFIX = 24


@dataclass(frozen=True, slots=True)
class Config(Settings, RecordedFields):
    """The settings from `knarr up` or `knarr join`. Addresses are in their canonical form."""

    data_dir: str
    node_name: str = setting(
        "text", "NAME", "This node's name.  [default: the host's name]", check=parsing.check_node_name, sticky=True
    )
    node_ip: str = setting(
        "text",
        "IPV4[,IPV6]",
        "The addresses to serve on.  [default: auto, that of the default route]",
        check=parsing.check_node_ip,
    )
    port: int = setting(
        "number",
        "PORT",
        "The API server's port.  [default: {}, or that of --server]",
        default=6443,
        check=parsing.check_port,
        sticky=True,
    )

    @property
    def real(self) -> bool:
        """Whether this host's node runs real containers."""
        return self.runtime != "hollow"

    @property
    def docker_endpoint(self) -> str | None:
        """Docker Engine's socket: "" for the default one, None for other runtimes."""
        return (self.docker or "") if self.runtime == "docker" else None

    @property
    def processes(self) -> tuple[str, ...]:
        """The roles that run on this host, in starting order."""
        return ("server", "controllers", "agent") if self.master else ("agent",)

    @property
    def paths(self) -> Paths:
        return paths_of(self.data_dir)

    @property
    def server_url(self) -> str:
        """The URL of this host's server; on a node, of the server that it joined through."""
        return f"https://{bracket_ipv6(self.node_ip)}:{self.port}" if self.master else f"https://{self.join}"

    @property
    def external_url(self) -> str:
        """The URL for other hosts: the masters' load balancer, else their virtual address, else `server_url`."""
        endpoint = self.control_plane_endpoint or (self.api_address and f"{self.api_address}:{self.port}")
        return f"https://{endpoint}" if endpoint else self.server_url

    @property
    def has_virtual_addresses(self) -> bool:
        return bool(self.api_address or self.load_balancer_pool)

    @property
    def notifies(self) -> bool:
        """Whether this host checks the cluster by itself, to report faults or to send a heartbeat."""
        return bool(self.notify_url or self.notify_command or self.heartbeat_url)

    @property
    def forwarder_host(self) -> str:
        """The loopback address of the forwarder to the masters. Hosts that share a machine each use their own."""
        return self.node_ip if ipaddress.ip_address(self.node_ip).is_loopback else "127.0.0.1"

    @property
    def forwarder_port(self) -> int:
        return self.port + 2

    @property
    def member_address(self) -> str:
        """The address at which the other masters reach this one."""
        return f"{bracket_ipv6(self.node_ip)}:{self.port + 1}"

    @property
    def admin_kubeconfig(self) -> str:
        return self.kubeconfig or str(self.paths.admin_kubeconfig)

    def service_address(self, offset: int) -> str:
        """The address at `offset` in the Service range: 1 is Service default/kubernetes, 10 is cluster DNS."""
        return str(ipaddress.ip_network(self.service_cidr)[offset])

    @property
    def node_prefix(self) -> int:
        """The prefix length of a node's range of pod addresses: the configured one, else 24 as in Kubernetes, or the
        whole range if that is smaller."""
        if self.node_cidr_mask_size is not None:
            return self.node_cidr_mask_size
        return max(ipaddress.ip_network(self.cluster_cidr).prefixlen, NODE_PREFIX)

    @property
    def node_ports(self) -> tuple[int, int]:
        """The first and the last NodePort."""
        return parsing.parse_port_range(self.service_node_port_range)

    @property
    def initial_taints(self) -> tuple[str, ...]:
        """The taints that the Node is registered with."""
        return registration.initial_taints(self.taints, self.control_plane_only, self.cloud_provider)

    def shared(self) -> dict[str, Any]:
        """The settings that all hosts of a cluster share, by field."""
        return {name: getattr(self, name) for name in (*SHARED, *FOLLOWED, "changed_at")}

    def differing_flags(self, other: Config) -> list[str]:
        """The flags whose values differ in `other`."""
        names = (each.field for each in HOST)
        old = other.file_contents()
        edited = [key[0] for key, content in self.file_contents().items() if old.get(key, content) != content]
        return [
            flag_of(each) for each in names if whole_value(self, each) != whole_value(other, each) or each in edited
        ]

    def save(self) -> None:
        """Save the settings in the data directory."""
        content = json.dumps({"format": FORMAT, **dataclasses.asdict(self)}, indent=1).encode()
        for path in (self.paths.config, self.paths.config_copy):
            write_private(path, content)


DEFAULTS: dict[str, Any] = {each.name: each.default for each in dataclasses.fields(Config)}
HOST = settings_of(Config)
SECURITY = tuple(each for each in HOST if each.scope == "security")
SECRETS = tuple(each.field for each in HOST if each.type == "secret")
SHARED = (*(each.field for each in HOST if each.scope == "cluster"), "ipv6_cluster_cidr", "ipv6_service_cidr")
SYNCED = tuple(each.field for each in HOST if each.scope == "synced")
FOLLOWED = (*SYNCED, "cluster_id")  # The fields whose changes spread to all hosts.
S3 = tuple(each for each in HOST if each.key.startswith("snapshot-s3-"))
STORE_ACCESS = tuple(each for each in HOST if each.key in ("store-ca", "store-cert", "store-key", "store-prefix"))
