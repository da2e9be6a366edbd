"""Keeps the CNI configuration for the node's address ranges, or hands the pod network over to an add-on."""

import asyncio
import shutil
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial
from ipaddress import IPv6Interface, ip_address

from knarr.kits.system.presence import exists
from knarr.kits.tasks import Latch, report_healthy, report_member_health
from knarr.kits.ticks import until_tick
from knarr.network import bridge, cni_files
from knarr.network.family import IPV4, IPV6, family_of
from knarr.network.linux import ipv6, links
from knarr.network.nft import NftError
from knarr.network.pod_routes import masquerade, node_link, routing
from knarr.network.pod_routes.link_monitor import LinkMonitor
from knarr.network.pod_routes.rtnetlink import ADDRESS_GROUP, LINK_GROUP, link_index
from knarr.network.reconcile import CHECK_SECONDS

from ..config import AgentConfig
from ..events import NodeRecorder
from ..host import cni, cni_plugins
from . import leftovers
from .status import NodeStatus
lazy from .networking import Networking


class PodCidrs:
    """Keeps the CNI configuration in step with the node's pod CIDRs.

    has_pods: returns whether any sandbox, running or not, is in a pod network.
    """

    def __init__(self, config: AgentConfig, has_pods: Callable[[], bool]) -> None:
        self._config, self._has_pods = config, has_pods
        self._node_changed, self._addresses = Latch(), LinkMonitor(ADDRESS_GROUP)
        self._rival_link, self._routes_removed = "", False
        self._links = LinkMonitor(ADDRESS_GROUP | LINK_GROUP)
        self._link: node_link.NodeLink | None = None
        self._ipv6: IPv6Interface | None = None
        self.configured: tuple[str, ...] = ()

    @cached_property
    def _bin_dir(self) -> str:
        return cni_plugins.directory(self._config)

    def on_update(self, _node: object) -> None:
        self._node_changed.set()

    def why_not_ready(self) -> str:
        """Why new pods cannot get a network. "" if they can, or if the agent leaves this check to the runtime."""
        config = self._config
        return cni_files.why_unusable(cni.conf_dir(config), self._bin_dir) if config.own_network else ""

    async def register(self, node: NodeStatus, recorder: NodeRecorder) -> None:
        """Register the node, and configure the ranges that it gets."""
        await node.register()
        if self._config.own_network:
            with suppress(NftError, OSError):  # `run` retries and reports the error.
                self._read_link()
                self._configure(node, None)
        if node.lacks_pod_cidr():
            name = self._config.node_name
            recorder.node("Normal", "CIDRNotAvailable", f"Node {name} status is now: CIDRNotAvailable")

    async def run(self, node: NodeStatus, network: Networking | None) -> None:
        problem = ""
        while True:
            await asyncio.to_thread(self._links.check_if_changed, self._read_link)
            self._configure(node, network)
            cni.allow_teardown(self._config, self._has_pods() or bool(link_index(self._config.bridge)))
            node.conflicts.report("pod-network", await asyncio.to_thread(self._check_host))
            report_member_health("pod-network", self, self._range_problem())
            if problem != (problem := self.why_not_ready()):
                node.request_update()
            report_healthy()
            await self._node_changed.wait(until_tick(CHECK_SECONDS))

    def _configure(self, node: NodeStatus, network: Networking | None) -> None:
        config, cidrs = self._config, node.addresses.usable(node.pod_ranges())
        has_ipv6 = bool(IPV6.select(cidrs))
        self._publish_link(node, has_ipv6)
        if not config.builtin_network:
            cni.withdraw(config)
            self.configured = cidrs
            return
        if not cidrs:
            return
        if cidrs != self.configured:
            if network is not None:
                masquerade.load(config.bridge, cidrs, network.cluster_cidr, config.settings.routed_cidr)
            elif config.proxy_kubeconfig is None or not masquerade.exists(config.bridge):
                # Keep an existing table, which may have CIDRs that were added later. The network task will replace it.
                masquerade.load(config.bridge, cidrs, config.settings.cluster_cidr, config.settings.routed_cidr)
            node.request_update()
        # Do not write our file if an add-on has replaced it, because Cilium would only rename it again.
        if not cni_files.replacement(cni.conf_dir(config), config.bridge):
            if has_ipv6:
                bridge.prepare_ipv6(config.bridge)
            cni.write(cni.conf_dir(config), cidrs, config.bridge, config.cni_dir / "ipam", self._mtu)
        self.configured = cidrs

    @property
    def _mtu(self) -> int:
        return self._link.mtu if self._link else 0

    def _publish_link(self, node: NodeStatus, has_ipv6: bool) -> None:
        config = self._config
        if self._link is not None:
            is_ours = config.builtin_network and not cni_files.replacement(cni.conf_dir(config), config.bridge)
            has_routes = is_ours and config.proxy_kubeconfig is not None
            current = "" if self._ipv6 is None else str(self._ipv6.ip)
            self._ipv6 = ipv6.address_beside(config.node_ip, current) if has_ipv6 else None
            link = self._link._replace(answers_probes=has_routes, routes_ipv6=has_ipv6, ipv6=self._ipv6)
            node.set_link(link.annotation())

    def _read_link(self) -> None:
        """Read the settings of the node's network link.

        While the link is gone, for example during a VPN restart, the old settings stay.
        """
        config = self._config
        if ip_address(config.node_ip).is_loopback:
            return
        self._link = node_link.read_link(config.node_ip, config.settings.pod_routing == "vxlan") or self._link

    def _check_host(self) -> str:
        """Refresh the CNI plugins, and remove the bridge if another pod network takes over.

        Returns a message for `knarr status`, or "".
        """
        config, directory = self._config, cni.conf_dir(self._config)
        if self._bin_dir == str(config.cni_dir / "bin"):
            cni_plugins.refresh(config)
        self._addresses.check_if_changed(partial(self._find_rival_link, self.configured), self.configured)
        if not config.builtin_network:
            remaining = self._retire_bridge()
            # Keep our routes until an add-on is installed here. Nothing else leads to the pods on other nodes yet.
            if not remaining and not self._routes_removed and cni_files.list_files(directory):
                routing.remove()
                self._routes_removed = True
            return remaining
        if other := cni_files.replacement(directory, config.bridge):
            return "; ".join(filter(None, (f"new pods use the CNI configuration {other}", self._retire_bridge())))
        ignored = (
            each.name for each in cni_files.list_files(directory) if cni_files.is_other_network(each, config.bridge)
        )
        return next((f"the CNI configuration {name} is ignored, because it is not the first" for name in ignored), "")

    def _find_rival_link(self, cidrs: tuple[str, ...]) -> None:
        found = (link for cidr in IPV4.select(cidrs) for link in links.ip_json("-4", "address", "show", "to", cidr))
        routed = (link["ifname"] for link in found if any(each.get("prefixlen", 32) < 32 for each in link["addr_info"]))
        self._rival_link = next((name for name in routed if name != self._config.bridge), "")

    def _range_problem(self) -> str | None:
        """Describe the problem if another link has the bridge's range. The kernel routes to only one of the two."""
        config, link = self._config, self._rival_link
        if not link:
            return None
        problem = f"some pods are unreachable, because {link} has the same range as {config.bridge}"
        if config.builtin_network and not cni_files.replacement(cni.conf_dir(config), config.bridge):
            return f"{problem} (hint: run `ip link delete {link}`, and recreate its pods)"
        return f"{problem} (hint: recreate the node's older pods)" if link_index(config.bridge) else None

    def _retire_bridge(self) -> str:
        """Remove the bridge, because its route would hide another network's pods. Returns why that failed, or ""."""
        config = self._config
        if link_index(config.bridge) and not leftovers.remove_bridge(config.bridge):
            return f"some pods still use the bridge {config.bridge}: recreate them"
        # Remove our pods' rules and addresses. These are left behind if the runtime used the other network's plugins
        # to tear the pods down.
        if exists(addresses := config.cni_dir / "ipam" / config.bridge):
            for family in dict.fromkeys(map(family_of, (config.settings.cluster_cidr, *self.configured))):
                leftovers.remove_rules(family.iptables, config.bridge)
            leftovers.remove_cni_results(config.bridge)
            shutil.rmtree(addresses)
        return ""
