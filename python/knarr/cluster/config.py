"""The settings of one host of a cluster.

The settings are saved in `config.json` in the data directory. So each role can be started with just `knarr ROLE
--data-dir D`, and a second `knarr up` needs no flags to start the same cluster again. If that file is lost, its copy
`config.copy` is read instead.
"""

from __future__ import annotations

import dataclasses
import ipaddress
import json
import os
import secrets
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr.cluster.address import default_node_ip
from knarr.cluster.paths import Paths
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import (
    backup_settings,
    config_file,
    declarations,
    log_config,
    registration,
    security,
    store_settings,
)
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.cluster.settings.declarations import flag_of
from knarr.cluster.settings.validation import checked, parsed_port_range
from knarr.kits.system.paths import make_directory, write_atomic

FORMAT = 1  # format of the data directory: incremented when an older version could not work with it
NODE_PREFIX = 24


@dataclass(frozen=True, slots=True)
class Config:
    """The settings from `knarr up` or `knarr join`. Addresses are text in their canonical form; ports are TCP ports.

    role: `master` serves the API and runs pods, `node` only runs pods. join: the server that a node joined through,
    ADDRESS:PORT. labels, taints: those that the Node is registered with, as KEY=VALUE and KEY[=VALUE]:EFFECT.
    control_plane_endpoint: HOST:PORT of a load balancer in front of the masters, or "". store: `etcd://HOST:PORT,...`,
    or "" for the embedded one; see stores.py. store_cluster: the id of this cluster there. The fields with a
    flag are described in settings.py. security_files: the contents of the files that security.py has read.

    The last fields record where the values came from. config_file: the file of the last start, or "". file_fields: the
    fields that it set. overridden: its values that a flag has replaced, as FIELD=JSON. node_ip_detected:
    whether nobody gave the address. previous_service_cidr: None, unless service_cidr has changed and the server has yet
    to compare it with the store; then the value before, or "" if that was lost. See service_range.py.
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
    snapshot_dir: str | None = None
    snapshot_schedule_cron: str = backup_settings.DEFAULT_SCHEDULE
    snapshot_retention: int = 5
    snapshot_recipients: tuple[str, ...] = ()
    authentication_config: str | None = None
    oidc_issuer_url: str = ""
    oidc_client_id: str = ""
    oidc_ca_file: str | None = None
    oidc_username_claim: str = ""
    oidc_username_prefix: str = ""
    oidc_groups_claim: str = ""
    oidc_groups_prefix: str = ""
    oidc_required_claim: tuple[str, ...] = ()
    oidc_signing_algs: tuple[str, ...] = ()
    admission_control_config_file: str | None = None
    enable_admission_plugins: tuple[str, ...] = ()
    audit_policy_file: str | None = None
    audit_log_path: str | None = None
    audit_webhook_config_file: str | None = None
    audit_log_maxsize: int = 100
    audit_log_maxbackup: int = 0
    audit_log_maxage: int = 0
    store: str = ""
    store_prefix: str = "/knarr"
    store_ca: str | None = None
    store_cert: str | None = None
    store_key: str | None = None
    store_cluster: str = ""
    encryption_provider_config: str | None = None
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
    volumes_dir: str | None = None
    store_quota: str = ""
    snapshot_s3_endpoint: str = ""
    snapshot_s3_region: str = ""
    snapshot_s3_credentials: str | None = None
    snapshot_s3_ca: str | None = None
    security_files: tuple[str, ...] = dataclasses.field(default=(), compare=False, repr=False)
    config_file: str = dataclasses.field(default="", compare=False, repr=False)
    file_fields: tuple[str, ...] = dataclasses.field(default=(), compare=False, repr=False)
    overridden: tuple[str, ...] = dataclasses.field(default=(), compare=False, repr=False)
    node_ip_detected: bool = dataclasses.field(default=False, compare=False, repr=False)
    previous_service_cidr: str | None = dataclasses.field(default=None, compare=False, repr=False)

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
        return {name: getattr(self, name) for name in declarations.SHARED}

    def differing_flags(self, other: Config) -> list[str]:
        """The flags whose values differ in `other`."""
        names = (each.field for each in declarations.HOST)
        edited = security.edited_fields(self, other)
        return [flag_of(name) for name in names if getattr(self, name) != getattr(other, name) or name in edited]

    def save(self) -> None:
        """Save the settings in the data directory."""
        content = json.dumps({"format": FORMAT, **dataclasses.asdict(self)}, indent=1).encode()
        for path in (self.paths.config, self.paths.config_copy):
            write_private(path, content)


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
    saved = remembered(directory)
    values = dict(saved)
    store_settings.refuse_move(directory, values, given)
    if "file_fields" in given:
        forget_file_values(values, given["file_fields"])
    if given.get("node_ip") is not None:
        values["node_ip_detected"] = given["node_ip"] == "auto"
    values.update(
        {key: value for key, value in given.items() if is_given(value) and (key, value) != ("node_ip", "auto")}
    )
    values["data_dir"] = directory
    for setting in declarations.SECURITY:
        if values.get(setting.field) in (declarations.OFF, (declarations.OFF,)):
            del values[setting.field]
    if not given.get("cri") and given.get("runtime") in ("docker", "hollow"):
        values["cri"] = None
    if not given.get("docker") and given.get("runtime") in ("cri", "hollow"):
        values["docker"] = None
    values.setdefault("node_name", socket.gethostname().split(".")[0].lower())
    if "node_ip" not in values:
        values.update(node_ip=default_node_ip(), node_ip_detected=True)
    for setting in declarations.HOST:
        is_path = setting.type == "path" or (setting.type == "location" and not is_url(values.get(setting.field)))
        if is_path and values.get(setting.field) is not None:
            values[setting.field] = checked_path(f"--{setting.key}", values[setting.field])
    if values.get("store"):
        values.setdefault("store_cluster", secrets.token_hex(8))
    values.update({name: tuple(value) for name, value in values.items() if isinstance(value, list)})
    config = checked(Config(**{name: value for name, value in values.items() if name in DEFAULTS}))
    backup_settings.check_changes(config, saved)
    saved_service_cidr = saved.get("service_cidr", DEFAULTS["service_cidr"]) if saved else ""
    is_changed = config.service_cidr != saved_service_cidr and config.previous_service_cidr is None
    if is_changed and os.path.exists(config.paths.store):
        return dataclasses.replace(config, previous_service_cidr=saved_service_cidr)
    return config


def with_defaults(config: Config, fields: Sequence[str]) -> Config:
    """These settings, with some fields reset."""
    defaults: dict[str, Any] = {name: DEFAULTS[name] for name in fields}
    return dataclasses.replace(config, **defaults)


def forget_file_values(saved: dict[str, Any], file_fields: tuple[str, ...]) -> None:
    """Drop the saved values that the configuration file had or has now, so that a removed key gets its default."""
    saved.pop("overridden", None)
    kept = declarations.kept_fields(joined=bool(saved.get("join")))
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
    """The saved settings by field; none if the directory holds no cluster. Raises Refusal."""
    paths = Paths(Path(directory))
    return read_saved(paths.config) or read_saved(paths.config_copy)


def read_saved(path: Path) -> dict[str, Any]:
    directory = path.parent
    try:
        values = json.loads(path.read_bytes())
    except FileNotFoundError:
        return {}
    except NotADirectoryError:
        raise Refusal(f"{directory} is not a directory", "name another directory with --data-dir") from None
    except PermissionError:
        raise Refusal(
            f"{directory} cannot be read by this user",
            "run as the user who owns it",
        ) from None
    except OSError as cause:
        raise Refusal(f"{path} cannot be read: {cause.strerror}", "check that file and its disk") from None
    except ValueError as cause:
        raise damaged(path, str(cause)) from None
    if not isinstance(values, dict):
        raise damaged(path, "not an object")
    if values.get("format", FORMAT) != FORMAT:
        raise Refusal(
            f"{directory} was written by a newer version of knarr",
            "upgrade this version",
        )
    for name, fits in SHAPES.items():
        if name in values and not fits(values[name]):
            raise damaged(path, f"{name} is {json.dumps(values[name])}")
    if values and not {"node_name", "node_ip"} <= values.keys():
        raise Refusal(f"{path} was not written by knarr", "name another directory with --data-dir")
    return values


def damaged(path: Path, why: str) -> Refusal:
    copy, hint = Paths(path.parent).config_copy, "delete that file and run `knarr up` with all its flags again"
    with suppress(Refusal):
        if path != copy and read_saved(copy):
            hint = f"delete that file and run `knarr up`: {copy.name} has the same settings"
    return Refusal(f"{path} is damaged: {why}", hint)


def bracketed(address: str) -> str:
    """An address in the form that URLs use."""
    return f"[{address}]" if ":" in address else address


def write_private(path: Path, data: bytes) -> None:
    """Write a file with mode 0600 atomically: readers see either the old content or the new one."""
    make_directory(path.parent, 0o700)
    write_atomic(path, data, 0o600)
