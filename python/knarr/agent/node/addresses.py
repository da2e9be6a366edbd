"""The node's own addresses, and whether its pods can have IPv6."""

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from knarr.conventions.ipv6 import READY, SUPPORT, node_addresses
from knarr.kits.objects import Object
from knarr.network.family import IPV4, IPV6
from knarr.network.linux import ipv6

from ..config import AgentConfig

log = logging.getLogger(__name__)


class NodeAddresses:
    """The node's addresses.

    ips: IPv4 first. ipv6_problem: why pods cannot have IPv6 here, or "". `listeners` are called when `ips` changes.
    """

    def __init__(self, config: AgentConfig) -> None:
        self._config = config
        self.ips: tuple[str, ...] = (config.node_ip,)
        self.ipv6_problem = ""
        self.listeners: list[Callable[[], None]] = []

    def refresh(self, pod_cidrs: Sequence[str], node: Object) -> None:
        """Read the host's addresses again. The IPv6 address is used only once the Node has an IPv6 pod range."""
        config = self._config
        try:
            if config.real:
                self.ipv6_problem = ipv6.why_unsupported(config.node_ip, bool(config.cri_endpoint))
            address = self._ipv6_address(node) if IPV6.select(self.usable(pod_cidrs)) else ""
        except OSError as error:
            log.warning("could not read the host's IPv6 settings", extra={"error": error})
            return
        if (ips := (config.node_ip, address) if address else (config.node_ip,)) != self.ips:
            self.ips = ips
            for listener in self.listeners:
                listener()

    def _ipv6_address(self, node: Object) -> str:
        config = self._config
        if config.node_ipv6 or not config.real:
            return config.node_ipv6
        known = self.ips[1:] or node_addresses(node)  # After a restart, only the Node has the address.
        return ipv6.detect_address(config.node_ip, current=str(known[0]) if known else "")

    def usable(self, pod_cidrs: Sequence[str]) -> tuple[str, ...]:
        """The ranges that pods can have addresses from. A host that loses IPv6 goes on with IPv4."""
        return tuple(IPV4.select(pod_cidrs) if self.ipv6_problem else pod_cidrs)

    def annotations(self) -> dict[str, str]:
        return {SUPPORT: self.ipv6_problem or READY}

    def status(self) -> list[dict[str, str]]:
        internal = ({"type": "InternalIP", "address": each} for each in self.ips)
        return [*internal, {"type": "Hostname", "address": self._config.node_name}]


def addresses_patch(old: Sequence[Mapping[str, Any]], new: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Build the list of addresses for a strategic merge patch.

    Such a patch merges addresses by their type, which would join two InternalIPs. So if a type occurs twice, the patch
    replaces the whole list.
    """
    repeats_type = any(len({each.get("type") for each in listed}) < len(listed) for listed in (old, new))
    return [*new, {"$patch": "replace"}] if repeats_type else list(new)
