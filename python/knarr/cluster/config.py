"""The settings of one host of a cluster, and the layout of its data directory.

The settings are saved in `config.json` in the data directory. So each role can be started with just `knarr ROLE
--data-dir D`, and a second `knarr up` needs no flags to start the same cluster again.
"""

from __future__ import annotations

import dataclasses
import ipaddress
import json
import os
import re
import secrets
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr.cluster import config_file, log_config, node_settings, registration, settings, stores
from knarr.cluster.address import default_node_ip
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import flag_of
from knarr.kits.paths import make_directory, write_atomic

DNS_1123_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
FORMAT = 1  # format of the data directory: incremented when an older version could not work with it
NODE_PREFIX = 24
PIDS_MAX = 1 << 22  # the kernel rejects a higher limit
GRACE_SECONDS_MIN = 12
NODES_BITS_MAX = 16
"""A cluster can have at most 2^16 node ranges, as in Kubernetes."""


@dataclass(frozen=True, slots=True)
class Config:
    """The settings from `knarr up` or `knarr join`. Addresses are text in their canonical form; ports are TCP ports.

    role: `master` serves the API and runs pods, `node` only runs pods. join: the server that a node joined through,
    ADDRESS:PORT. labels, taints: those that the Node is registered with, as KEY=VALUE and KEY[=VALUE]:EFFECT.
    control_plane_endpoint: HOST:PORT of a load balancer in front of the masters, or "". store: `etcd://HOST:PORT,...`,
    or "" for the embedded one; see stores.py. store_cluster: the id of this cluster there. The fields with a
    flag are described in settings.py.

    The last fields record where the values came from. config_file: the file of the last start, or "". file_fields: the
    fields that it set. overridden: its values that a flag has replaced, as FIELD=JSON. node_ip_detected:
    whether nobody gave the address.
    """

    data_dir: str
    node_name: str
    node_ip: str
    port: int = 6443
    runtime: str = "cri"
    cri: str | None = None
    docker: str | None = None
    cluster_cidr: str = "10.244.0.0/16"
    node_cidr_mask_size: int | None = None
    service_cidr: str = "10.96.0.0/16"
    node_monitor_grace_period: int = 50
    kubeconfig: str | None = None
    tls_san: tuple[str, ...] = ()
    role: str = "master"
    join: str = ""
    labels: tuple[str, ...] = ()
    taints: tuple[str, ...] = ()
    control_plane_endpoint: str = ""
    scheduler_config: str | None = None
    store: str = ""
    store_prefix: str = "/knarr"
    store_ca: str | None = None
    store_cert: str | None = None
    store_key: str | None = None
    store_cluster: str = ""
    cluster_domain: str = "cluster.local"
    service_node_port_range: str = "30000-32767"
    pod_routing: str = "auto"
    control_plane_only: bool = False
    max_pods: int = 110
    pod_max_pids: int = -1
    system_reserved: tuple[str, ...] = ()
    eviction_hard: tuple[str, ...] = ()
    resolv_conf: str | None = None
    cni_bin_dir: str | None = None
    logs_collect: bool = True
    logs_max_age: str = "7d"
    logs_max_size: str = log_config.DEFAULT_SIZE
    logs_store: str = ""
    logs_forward: tuple[str, ...] = ()
    dns_stub_domains: tuple[str, ...] = ()
    config_file: str = dataclasses.field(default="", compare=False, repr=False)
    file_fields: tuple[str, ...] = dataclasses.field(default=(), compare=False, repr=False)
    overridden: tuple[str, ...] = dataclasses.field(default=(), compare=False, repr=False)
    node_ip_detected: bool = dataclasses.field(default=False, compare=False, repr=False)

    @property
    def master(self) -> bool:
        return self.role == "master"

    @property
    def real(self) -> bool:
        """Whether this host's node runs real containers."""
        return self.runtime != "hollow"

    @property
    def docker_endpoint(self) -> str | None:
        """That of the Docker Engine, "" for its usual one; None for other runtimes."""
        return (self.docker or "") if self.runtime == "docker" else None

    @property
    def processes(self) -> tuple[str, ...]:
        """The roles that run on this host, in starting order."""
        return ("server", "controllers", "agent") if self.master else ("agent",)

    @property
    def paths(self) -> Paths:
        """The paths of this cluster's files."""
        return Paths(Path(self.data_dir))

    @property
    def server_url(self) -> str:
        """The URL of this host's server; on a node, of the one that it joined through."""
        return f"https://{bracketed(self.node_ip)}:{self.port}" if self.master else f"https://{self.join}"

    @property
    def forwarder_host(self) -> str:
        """The address of this host's forwarder to the masters. It is on loopback; several hosts on one machine must
        share that."""
        return self.node_ip if ipaddress.ip_address(self.node_ip).is_loopback else "127.0.0.1"

    @property
    def forwarder_port(self) -> int:
        return self.port + 2

    @property
    def member_address(self) -> str:
        """The address at which the other masters reach this one."""
        return f"{bracketed(self.node_ip)}:{self.port + 1}"

    @property
    def admin_kubeconfig(self) -> str:
        """The administrator's kubeconfig."""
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
        return parsed_port_range(self.service_node_port_range)

    @property
    def initial_taints(self) -> tuple[str, ...]:
        """The taints that the Node is registered with."""
        own = (registration.CONTROL_PLANE_TAINT,) if self.control_plane_only else ()
        return tuple(dict.fromkeys((*self.taints, *own)))

    @property
    def primary(self) -> bool:
        """Whether this is the cluster that commands use without --data-dir and --config."""
        in_host_file = self.config_file == config_file.DEFAULT_PATH and "data_dir" in self.file_fields
        return in_host_file or self.data_dir == default_data_dir()

    def shared(self) -> dict[str, Any]:
        """The settings that all hosts of a cluster share, by field."""
        return {name: getattr(self, name) for name in settings.SHARED}

    def differing_flags(self, other: Config) -> list[str]:
        """The flags whose values differ in `other`."""
        names = (each.field for each in settings.HOST)
        return [flag_of(name) for name in names if getattr(self, name) != getattr(other, name)]

    def save(self) -> None:
        """Save the settings in the data directory."""
        write_private(self.paths.config, json.dumps({"format": FORMAT, **dataclasses.asdict(self)}, indent=1).encode())


DEFAULTS = {field.name: field.default for field in dataclasses.fields(Config)}
# what config.json may contain for a field of Config, by its annotation
JSON_TYPES: dict[str, Callable[[Any], bool]] = {
    "str": lambda value: isinstance(value, str),
    "str | None": lambda value: value is None or isinstance(value, str),
    "int": lambda value: type(value) is int,
    "int | None": lambda value: value is None or type(value) is int,
    "bool": lambda value: isinstance(value, bool),
    "tuple[str, ...]": lambda value: isinstance(value, list) and all(isinstance(item, str) for item in value),
}
SHAPES = {field.name: JSON_TYPES[str(field.type)] for field in dataclasses.fields(Config)}
SHAPES["role"] = lambda value: value in ("master", "node")


@dataclass(frozen=True, slots=True)
class Paths:
    """The files of one data directory."""

    data_dir: Path

    @property
    def config(self) -> Path:
        return self.data_dir / "config.json"

    @property
    def store(self) -> Path:
        return self.data_dir / "store"

    @property
    def pki(self) -> Path:
        return self.data_dir / "pki"

    @property
    def admin_kubeconfig(self) -> Path:
        return self.data_dir / "admin.conf"

    def kubeconfig(self, role: str) -> Path:
        """The kubeconfig of `role` (controllers, agent, proxy)."""
        return self.data_dir / f"{role}.conf"

    @property
    def external(self) -> Path:
        """An empty file that exists once the cluster has data in an external store."""
        return self.store / "external"

    @property
    def masters(self) -> Path:
        """The last known addresses of the masters."""
        return self.data_dir / "masters.json"

    @property
    def invitation(self) -> Path:
        """This master's identity in the group that it joined."""
        return self.data_dir / "invitation"

    @property
    def agent(self) -> Path:
        return self.data_dir / "agent"

    @property
    def logs(self) -> Path:
        return self.data_dir / "logs"

    def log(self, role: str) -> Path:
        return self.logs / f"{role}.log"

    @property
    def run(self) -> Path:
        return self.data_dir / "run"

    @property
    def lock(self) -> Path:
        return self.run / "lock"

    @property
    def state(self) -> Path:
        return self.run / "state.json"

    @property
    def node_netns(self) -> Path:
        """The network namespace of the node."""
        return self.run / "netns"


def default_data_dir() -> str:
    """`/var/lib/knarr` for root, the XDG state folder for other users."""
    if os.geteuid() == 0:
        return "/var/lib/knarr"
    base = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return os.path.join(base, "knarr")


def is_given(value: Any) -> bool:
    """Whether a flag with this value was used."""
    return value is not None and value != ()


def settle(data_dir: str | None, given: Mapping[str, Any]) -> Config:
    """The settings to run with: the given values, else the saved ones, else the defaults.

    given: field name to value, None for flags that were not used. Raises Refusal for an invalid value.
    """
    directory = resolved(data_dir)
    values: dict[str, Any] = remembered(directory)
    stores.refuse_move(directory, values, given)
    if "file_fields" in given:
        forget_file_values(values, given["file_fields"])
    if given.get("node_ip") is not None:
        values["node_ip_detected"] = given["node_ip"] == "auto"
    values.update(
        {key: value for key, value in given.items() if is_given(value) and (key, value) != ("node_ip", "auto")}
    )
    values["data_dir"] = directory
    if not given.get("cri") and given.get("runtime") in ("docker", "hollow"):
        values["cri"] = None
    if not given.get("docker") and given.get("runtime") in ("cri", "hollow"):
        values["docker"] = None
    values.setdefault("node_name", socket.gethostname().split(".")[0].lower())
    if "node_ip" not in values:
        values.update(node_ip=default_node_ip(), node_ip_detected=True)
    for setting in settings.HOST:
        if setting.type == "path" and values.get(setting.field) is not None:
            values[setting.field] = checked_path(f"--{setting.key}", values[setting.field])
    if values.get("store"):
        values.setdefault("store_cluster", secrets.token_hex(8))
    values.update({name: tuple(value) for name, value in values.items() if isinstance(value, list)})
    return checked(Config(**{name: value for name, value in values.items() if name in DEFAULTS}))


def forget_file_values(saved: dict[str, Any], file_fields: tuple[str, ...]) -> None:
    """Drop the saved values that the configuration file had or has now, so that a removed key gets its default."""
    saved.pop("overridden", None)
    kept = settings.kept_fields(joined=bool(saved.get("join")))
    for name in (*saved.pop("file_fields", ()), *file_fields):
        if name == "node_ip":
            saved["node_ip_detected"] = True
        elif name not in kept:
            saved.pop(name, None)


def resolved(data_dir: str | None) -> str:
    """The data directory of --data-dir, else of the host's configuration file, else the default. Raises Refusal."""
    if data_dir is None:
        data_dir = config_file.data_dir(config_file.default_path()) or default_data_dir()
    return checked_path("--data-dir", data_dir)


def checked_path(flag: str, path: str) -> str:
    """The absolute path. Raises Refusal for an empty one (an unset variable), and for characters that would break files
    and command lines that contain it."""
    try:
        path.encode()
    except UnicodeEncodeError:
        raise Refusal(f"{flag} {os.fsencode(path)!r} is not UTF-8", "use a path that is valid UTF-8") from None
    if not path or not path.isprintable():
        raise Refusal(f"{flag} {path!r} is not a path", "use a path of printable characters, such as /var/lib/knarr")
    return os.path.abspath(path)


def load(data_dir: str | None) -> Config:
    """The saved settings of a data directory (None: the default one). Raises Refusal if there are none."""
    directory = resolved(data_dir)
    values = remembered(directory)
    if not values:
        raise Refusal(
            f"{directory} holds no cluster", "start one with `knarr up`, or name another directory with --data-dir"
        )
    return settle(directory, {})


def remembered(directory: str) -> dict[str, Any]:
    path = Paths(Path(directory)).config
    try:
        values = json.loads(path.read_bytes())
    except FileNotFoundError:
        return {}
    except NotADirectoryError:
        raise Refusal(f"{directory} is not a directory", "name another directory with --data-dir") from None
    except PermissionError:
        raise Refusal(
            f"{directory} cannot be read by this user",
            "run as the user who owns it, or name another directory with --data-dir",
        ) from None
    except OSError as cause:
        raise Refusal(f"{path} cannot be read: {cause.strerror}", "name another directory with --data-dir") from None
    except ValueError as cause:
        raise damaged(path, str(cause)) from None
    if not isinstance(values, dict):
        raise damaged(path, "not an object")
    if values.get("format", FORMAT) != FORMAT:
        raise Refusal(
            f"{directory} was written by a newer version of knarr",
            "upgrade this version, or name another directory with --data-dir",
        )
    for name, fits in SHAPES.items():
        if name in values and not fits(values[name]):
            raise damaged(path, f"{name} is {json.dumps(values[name])}")
    if values and not {"node_name", "node_ip"} <= values.keys():
        raise Refusal(f"{path} was not written by knarr", "name another directory with --data-dir")
    return values


def damaged(path: Path, why: str) -> Refusal:
    return Refusal(f"{path} is damaged: {why}", "delete that file and run `knarr up` with the flags again")


def checked(config: Config) -> Config:
    """The validated settings, or a Refusal that names the flag and its valid values."""
    if len(config.node_name) > 253 or not DNS_1123_SUBDOMAIN.fullmatch(config.node_name):
        raise Refusal(
            f"--node-name {config.node_name!r} is not a node name",
            "use lower-case letters, digits, '-' and '.', at most 253, beginning and ending with a letter or digit",
        )
    address = parsed_address("--node-ip", config.node_ip)
    if address.is_unspecified or address.is_multicast or (address.version == 4 and address.is_reserved):
        raise Refusal(
            f"--node-ip {address} is not the address of a host", "use one of this host's, such as 192.168.1.10"
        )
    if not 1 <= config.port <= 65533:
        raise Refusal(
            f"--port {config.port} is not a port", "use a number from 1 to 65533; the next two ports are used as well"
        )
    if config.node_monitor_grace_period < GRACE_SECONDS_MIN:
        raise Refusal(
            f"--node-monitor-grace-period {config.node_monitor_grace_period} is too short for working nodes",
            f"use at least {GRACE_SECONDS_MIN}; nodes report every ten seconds",
        )
    for setting in settings.HOST:
        if setting.choices and (value := getattr(config, setting.field)) not in setting.choices:
            raise Refusal(f"--{setting.key} {value!r} is not known", f"use one of: {', '.join(setting.choices)}")
    for runtime, endpoint in (("cri", config.cri), ("docker", config.docker)):
        if endpoint is None:
            continue
        if not re.fullmatch(r"(unix://)?/.+", endpoint):
            raise Refusal(f"--{runtime} {endpoint!r} is not an endpoint", "use unix:///path/to/socket")
        if config.runtime != runtime:
            combined = f"--{runtime} {endpoint} and --runtime {config.runtime} cannot be combined"
            raise Refusal(combined, "use only one of them")
    for name in config.tls_san:
        checked_san(name)
    if config.control_plane_endpoint:
        checked_endpoint(config.control_plane_endpoint)
    check_node(config)
    stores.check(config)
    config = dataclasses.replace(
        checked_ranges(log_config.checked(config), address),
        cluster_domain=checked_domain(config.cluster_domain),
        service_node_port_range="{}-{}".format(*config.node_ports),
    )
    node_settings.stub_domains(config.dns_stub_domains, config.cluster_domain, config.service_address(10))
    return config


def check_node(config: Config) -> None:
    """Raises Refusal for invalid settings of the Node and its pods."""
    registration.labels(config.labels)
    registration.taints(config.taints)
    node_settings.reserved(config.system_reserved)
    node_settings.thresholds(config.eviction_hard)
    if not 0 <= config.max_pods < 1 << 31:
        raise Refusal(f"--max-pods {config.max_pods} is not a number of pods", "use one such as 110")
    if not -1 <= config.pod_max_pids <= PIDS_MAX:
        raise Refusal(
            f"--pod-max-pids {config.pod_max_pids} is out of range", f"use at most {PIDS_MAX}, or -1 for no limit"
        )
    if config.control_plane_only and not config.master:
        raise Refusal("--control-plane-only is for masters", "leave it out")


def checked_ranges(config: Config, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> Config:
    """The settings with the node's address and the address ranges in canonical form. Raises Refusal."""
    cluster = parsed_network("--cluster-cidr", config.cluster_cidr)
    service = parsed_network("--service-cidr", config.service_cidr)
    if service.num_addresses < 16:
        raise Refusal(
            f"--service-cidr {config.service_cidr} is too small",
            "use at least a /28, because cluster DNS gets the tenth address",
        )
    if service.prefixlen < 8:
        raise Refusal(f"--service-cidr {service} is too large", "use at most a /8, such as 10.0.0.0/8")
    if cluster.version != service.version:
        raise Refusal(
            "--cluster-cidr and --service-cidr have different address families", "use the same family for both"
        )
    if service.version != 4:
        raise Refusal(f"--service-cidr {service} is an IPv6 network", "use an IPv4 network, such as 10.96.0.0/16")
    if cluster.num_addresses < 16:
        raise Refusal(
            f"--cluster-cidr {cluster} is too small",
            "use at least a /28, because the bridge and every pod need an address",
        )
    if cluster.prefixlen < 8:
        raise Refusal(f"--cluster-cidr {cluster} is too large", "use at most a /8, such as 10.0.0.0/8")
    longest = min(28, cluster.prefixlen + NODES_BITS_MAX)
    if not cluster.prefixlen <= config.node_prefix <= longest:
        raise Refusal(
            f"--node-cidr-mask-size {config.node_prefix} does not fit into --cluster-cidr {cluster}",
            f"use a number from {cluster.prefixlen} to {longest}",
        )
    if cluster.overlaps(service):
        raise Refusal(
            f"--cluster-cidr {config.cluster_cidr} and --service-cidr {config.service_cidr} overlap",
            "use separate ranges",
        )
    for flag, network in (("--cluster-cidr", cluster), ("--service-cidr", service)):
        if address in network:
            raise Refusal(
                f"{flag} {network} contains this node's own address, {address}", f"use another range with {flag}"
            )
    return dataclasses.replace(config, node_ip=str(address), cluster_cidr=str(cluster), service_cidr=str(service))


def checked_domain(text: str) -> str:
    """The cluster domain in lower case, without a final dot. Raises Refusal."""
    domain = text.lower().removesuffix(".")
    too_long = len(f"kubernetes.default.svc.{domain}") > 253 or any(len(label) > 63 for label in domain.split("."))
    if too_long or not DNS_1123_SUBDOMAIN.fullmatch(domain) or domain.rpartition(".")[2].isdigit():
        raise Refusal(f"--cluster-domain {text!r} is not a DNS domain", "use one such as cluster.local")
    return domain


def parsed_port_range(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,5}) *- *([0-9]{1,5})", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]) <= 65535:
        raise Refusal(f"--service-node-port-range {text!r} is not a port range", "use FIRST-LAST, such as 30000-32767")
    return int(found[1]), int(found[2])


def checked_san(name: str) -> None:
    """Raises Refusal for anything but an address or a DNS name (which may begin with the label `*`)."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        plain = name.lower().removeprefix("*.")
        if len(plain) > 253 or not DNS_1123_SUBDOMAIN.fullmatch(plain):
            raise Refusal(
                f"--tls-san {name!r} is neither a DNS name nor an IP address", "use one such as api.example.com"
            ) from None


def checked_endpoint(text: str) -> None:
    """Raises Refusal if it is not HOST:PORT."""
    host, _, port = text.rpartition(":")
    if not DNS_1123_SUBDOMAIN.fullmatch(host.lower()) or not port.isdigit() or not 1 <= int(port) <= 65535:
        raise Refusal(f"--control-plane-endpoint {text!r} is not HOST:PORT", "use one such as api.example.com:6443")


def parsed_address(flag: str, text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        raise Refusal(f"{flag} {text!r} is not an IP address", "use one of this host's, such as 192.168.1.10") from None


def parsed_network(flag: str, text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    try:
        return ipaddress.ip_network(text)
    except ValueError as cause:
        raise Refusal(f"{flag} {text!r} is not a network: {cause}", "use ADDRESS/BITS, such as 10.244.0.0/16") from None


def bracketed(address: str) -> str:
    """An address in the form that URLs use."""
    return f"[{address}]" if ":" in address else address


def write_private(path: Path, data: bytes) -> None:
    """Write a file with mode 0600 atomically: readers see either the old content or the new one."""
    make_directory(path.parent, 0o700)
    write_atomic(path, data, 0o600)
