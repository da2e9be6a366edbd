"""The fields of a host's saved settings that have no flag, because knarr sets them itself."""

import json
from dataclasses import dataclass, field

from knarr.settings.setting import FileField


@dataclass(frozen=True, slots=True, kw_only=True, init=False, eq=False, repr=False)
class RecordedFields:
    ipv6_cluster_cidr: str = ""  # These three fields hold the IPv6 halves of the flags (dual_stack.py).
    ipv6_service_cidr: str = ""
    ipv6_node_ip: str = ""
    role: str = "master"  # Either "master" or "node".
    join: str = ""  # The ADDRESS:PORT that this host joined through.
    store_cluster: str = ""  # The cluster's id in etcd.
    cluster_id: str = field(default="", compare=False, repr=False)  # Often empty: call `identity.cluster_id`.
    # Each item is the JSON of [field, path, content], as read at the last start.
    security_files: tuple[str, ...] = field(default=(), compare=False, repr=False)
    config_file: str = field(default="", compare=False, repr=False)  # The file of the last start.
    file_fields: tuple[str, ...] = field(default=(), compare=False, repr=False)  # The fields that the file has set.
    # The values in the configuration file that are overridden by flags, as FIELD=JSON.
    overridden: tuple[str, ...] = field(default=(), compare=False, repr=False)
    # When each synced setting was changed, as FIELD=MILLISECONDS.
    changed_at: tuple[str, ...] = field(default=(), compare=False, repr=False)
    # The synced settings that this host was last given, as FIELD=JSON. Giving the same value again changes nothing.
    last_given: tuple[str, ...] = field(default=(), compare=False, repr=False)
    node_ip_detected: bool = field(default=False, compare=False, repr=False)
    # Whether this host has joined with an address on a VPN. If so, it waits for the VPN, and uses no other address.
    node_ip_on_vpn: bool = field(default=False, compare=False, repr=False)
    # The old service_cidr, kept until the server has confirmed the new value (service_range.py).
    # It is "" if the old value was lost.
    previous_service_cidr: str | None = field(default=None, compare=False, repr=False)

    @property
    def master(self) -> bool:
        return self.role == "master"

    def file_contents(self) -> dict[tuple[FileField, str], str]:
        """The saved contents of the security settings' files, by field and path."""
        return {(name, path): content for name, path, content in map(json.loads, self.security_files)}
