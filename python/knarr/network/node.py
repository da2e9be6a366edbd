"""The network of one node, as separately supervised tasks: a failure of one does not stop the others."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from knarr.client import Client, Informer
from knarr.client.resources import NAMESPACES
from knarr.conventions import node_faults
from knarr.conventions.faults import FaultType
from knarr.conventions.ipv6 import pod_ranges as ipv6_pod_ranges
from knarr.conventions.node_reports import Fields
from knarr.conventions.tenants import ISOLATED
from knarr.kits.objects import Object, labels_of
from knarr.kits.polling import Polls
from knarr.kits.system.load import stretch
from knarr.kits.tasks import Latch, report_member_health, supervise
from knarr.network import bridge, cni_files, dns, firewall, nft, replacements
from knarr.network.attachments import Attachment, LocalPod, LocalPods
from knarr.network.connection_shares import ConnectionShares
from knarr.network.dns_upstreams import UpstreamWatch
from knarr.network.family import FAMILIES, IPV4, IPV6, Family, Network
from knarr.network.forwarding import ForwardingWatch
from knarr.network.host_ports import HostPorts
from knarr.network.linux import ipv6, kernel
from knarr.network.linux.addresses import remove_virtual, virtual_addresses
from knarr.network.linux.listeners import Socket
from knarr.network.pod_routes import pod_ranges
from knarr.network.pod_routes.link_monitor import LinkMonitor
from knarr.network.pod_routes.masquerade import MasqueradeTable
from knarr.network.pod_routes.node_watch import PodRoutes
from knarr.network.pod_routes.reachability import Reachability
from knarr.network.pod_routes.rtnetlink import ADDRESS_GROUP, IPV6_GROUPS, LINK_GROUP, ROUTE_GROUP, link_index
from knarr.network.pod_routes.vpn import is_node_on_vpn
from knarr.network.policy.enforcer import Enforcer, NetworkError
from knarr.network.policy.link_local import LinkLocalTable
from knarr.network.reconcile import reconcile
from knarr.network.route_probe import RouteWatch
from knarr.network.service_proxy.host_scanner import HostScanner
from knarr.network.service_proxy.proxy import Proxy
from knarr.network.service_proxy.service_routes import ServiceRoutes
from knarr.network.services import Key
from knarr.network.ufw import UfwTable
from knarr.network.values import Warn
from knarr.network.virtual.pool import VirtualConfig
from knarr.network.watches import RecordEvent, Watch
from knarr.settings.declarations import Settings
lazy from knarr.network.virtual.node_task import PoolMember

__all__ = ["LocalPod", "NetworkConfig", "NetworkError", "NodeNetwork"]

RULES_SECONDS, POLL_SECONDS = 30.0, 0.05


@dataclass(frozen=True, kw_only=True)
class NetworkConfig:
    """The network's part of the agent's configuration."""

    settings: Settings
    node_name: str
    bridge: str
    own_network: bool
    resolv_conf: Path
    cni_dir: Path
    cni_bin_dirs: tuple[str, ...]
    dns_address: str = ""  # the cluster IP at which this node answers DNS queries; "" if pods answer them
    api_address: str = ""  # the cluster IP of the Service `kubernetes`
    dns_stub_domains: dns.StubDomains = field(default_factory=dict)
    cluster_ports: tuple[int, ...] = ()
    cluster_servers: tuple[tuple[str, int], ...] = ()
    virtual_addresses: VirtualConfig | None = None


async def _wait_until(is_ready: Callable[[], bool], problem: str) -> None:
    """Wait for a part of the network that a new pod needs. Raises NetworkError."""
    async for _ in Polls(stretch(RULES_SECONDS), POLL_SECONDS):
        if is_ready():
            return
    raise NetworkError(problem)


class NodeNetwork:
    """Runs the network's tasks. The attribute cluster_cidr has the ranges of all pods, including added ones."""

    def __init__(
        self,
        config: NetworkConfig,
        client: Client,
        *,
        record: RecordEvent,
        pod_cidrs: Callable[[], Sequence[str]],  # returns this node's ranges
        pods: Callable[[], Iterable[LocalPod]],  # returns the pods with a running sandbox
        own_node: Callable[[], Mapping[str, Any]] = dict,
        host_ports: Callable[[], Mapping[Socket, Object]] = dict,  # returns the Pod for each hostPort
        # Called with the name of each part of the network and a message. The message describes a conflict or a missing
        # feature in that part; it is "" if there is no problem.
        report: Callable[[str, str], None] = lambda _part, _message: None,
        report_fault: Callable[[FaultType, Sequence[Fields]], None] = lambda _fault, _instances: None,
    ) -> None:
        self._report = report
        self._report_fault = report_fault
        self._dns_due = Latch()
        self._upstreams: UpstreamWatch | None = None
        self._kube_proxy_rules = ""
        self._dns_replacement: Key | None = None
        names_here = bool(config.dns_address) and "dns" not in config.settings.disable
        self._config = config
        self._pod_cidrs = pod_cidrs
        node = config.node_name
        address = config.dns_address
        tables = nft.Nft()
        self._tables = tables
        self._local = LocalPods(pods, config.cni_dir)
        domain = config.settings.cluster_domain
        stub_domains = config.dns_stub_domains
        self._dns = dns.ClusterDns(domain, config.resolv_conf, address, tables, stub_domains) if address else None
        scanner = HostScanner(config.cluster_ports, config.cluster_servers, host_ports, config.own_network)
        self._proxy = Proxy(
            client=client,
            record=record,
            node=node,
            nft=tables,
            cluster_cidr=config.settings.cluster_cidr,
            names=self._dns if names_here else None,
            answered_here=frozenset({address} if names_here else ()),
            own_node=own_node,
            scanner=scanner,
            enabled="service-proxy" not in config.settings.disable,
            on_synced=self._follow_dns_service,
        )
        self._own_node = own_node
        self._proxy.state.dns_address = address
        if virtual := config.virtual_addresses:
            self._proxy.state.reserve_virtual(Socket(virtual.api_address, "tcp", virtual.api_port), virtual.pool)
        self._routes = PodRoutes(
            client,
            record,
            node,
            config.settings.cluster_cidr,
            config.settings.pod_routing == "vxlan",
            self._proxy.set_node,
            self._is_replaced,
            tables=tables,
            bridge=config.bridge,
        )
        self._reachability = Reachability(
            client, self._routes.probe_targets, partial(report_fault, node_faults.PODS_UNREACHABLE)
        )
        self._forwarding = ForwardingWatch(
            tables,
            partial(self._local.attachments, config.bridge),
            lambda: IPV4.ranges(self.cluster_cidr),
            partial(report_fault, node_faults.FORWARDING_DROPPED),
        )
        self._route_watch = RouteWatch(lambda: [] if self._is_replaced() else self._current_pods(), report_fault)
        self._service_routes = ServiceRoutes(
            client, record, own_node, lambda: self._proxy.state.families, lambda: bool(self._routes.is_on_vpn)
        )
        self._had_vpn_routes = False
        self._enforcer = Enforcer(
            client=client,
            record=record,
            node=node,
            nft=tables,
            cluster_cidr=config.settings.cluster_cidr,
            local=self._local,
            own_network=self._uses_bridge,
            enabled="network-policy" not in config.settings.disable,
            bridge=config.bridge,
        )
        self._connections = ConnectionShares(tables, config.bridge, self._local.pods, record, config.cluster_ports)
        self._masquerade = MasqueradeTable(
            tables, config.bridge, config.settings.cluster_cidr, config.settings.routed_cidr
        )
        self._link_local = LinkLocalTable(tables, config.bridge, config.settings.cluster_cidr)
        self._link_local_due = Latch()
        self._host_ports = HostPorts(config.bridge, config.cni_bin_dirs)
        self._links = LinkMonitor(LINK_GROUP | ADDRESS_GROUP | ROUTE_GROUP)
        self._dual_links = LinkMonitor(LINK_GROUP | ADDRESS_GROUP | ROUTE_GROUP | IPV6_GROUPS)
        self._added_ranges: tuple[Network, ...] = ()
        self._kernel_due = Latch()
        self.cluster_cidr = config.settings.cluster_cidr
        self._firewall_due = Latch()
        self._masquerading_due = Latch()
        self._firewall_matches: dict[Family, firewall.Matches] = {}
        self._ufw_tables = {family: UfwTable(tables, family, config.settings.ufw == "obey") for family in FAMILIES}
        # One watch of Namespaces serves both the pod ranges and DNS. The ranges need one Namespace, and DNS needs all.
        self._names = self._dns if names_here else None
        selector = "" if names_here else f"metadata.name={pod_ranges.NAMESPACE}"
        self._namespaces = Watch(
            client, NAMESPACES, record, Latch(), self._put_namespace, self._remove_namespace, field_selector=selector
        )

    def share_services(self, handler: Callable[[Key, Object | None], None]) -> Informer:
        """Pass each changed Service to `handler` too. Call it before `run`, and run the informer that it returns."""
        return self._proxy.share_services(handler)

    def may_connect_anywhere(self, pod: LocalPod) -> bool:
        """Whether a pod is on knarr's own network, and no policy limits its connections."""
        is_limited = self._enforcer.has_egress_policy(pod.pod["metadata"]["namespace"], pod.address)
        return bool(pod.address) and not is_limited and not self._is_replaced()

    def forwards_names(self) -> bool:
        """Whether the upstream DNS servers have answered a query of a pod."""
        return self._upstreams is not None and self._upstreams.is_in_use

    def _put_namespace(self, namespace: Object, warn: Warn) -> None:
        if self._names is not None:
            self._names.put_namespace(namespace["metadata"]["name"], labels_of(namespace).get(ISOLATED) == "true")
        if namespace["metadata"]["name"] == pod_ranges.NAMESPACE:
            self._put_ranges(namespace, warn)

    def _remove_namespace(self, key: Key) -> None:
        if self._names is not None:
            self._names.remove_namespace(key[1])

    def _put_ranges(self, namespace: Object, warn: Warn) -> None:
        self._added_ranges = (*pod_ranges.added_ranges(namespace, warn), *ipv6_pod_ranges(namespace))
        self._set_cluster_cidr(self._usable_ranges())

    def _usable_ranges(self) -> str:
        """The ranges of all pods. On a host without IPv6, only the IPv4 ranges."""
        ranges = pod_ranges.combine_ranges(self._config.settings.cluster_cidr, self._added_ranges)
        return IPV4.ranges(ranges) if IPV6.ranges(ranges) and ipv6.why_disabled() else ranges

    async def _configure_kernel(self) -> None:
        await asyncio.to_thread(kernel.configure)
        if (ranges := self._usable_ranges()) != self.cluster_cidr:  # The operator has turned IPv6 on or off.
            self._set_cluster_cidr(ranges)
        if IPV6.ranges(ranges):
            await asyncio.to_thread(ipv6.enable_forwarding)

    def _set_cluster_cidr(self, cluster_cidr: str) -> None:
        self.cluster_cidr = self._masquerade.cluster_cidr = cluster_cidr
        self._proxy.set_cluster_cidr(cluster_cidr)
        self._routes.set_cluster_cidr(cluster_cidr)
        self._enforcer.set_cluster_cidr(cluster_cidr)
        self._connections.set_cluster_cidr(cluster_cidr)
        self._link_local.cluster_cidr = cluster_cidr
        self._link_local_due.set()
        for due in (self._kernel_due, self._firewall_due, self._masquerading_due):
            due.set()

    async def run(self) -> None:
        """Run until cancelled. The kernel's state stays in place, so that connections survive a restart."""
        self._remove_former_addresses()
        own_network = self._config.own_network
        builtin = own_network and "pod-network" not in self._config.settings.disable
        async with asyncio.TaskGroup() as tasks:

            def start(name: str, run: Callable[[], Awaitable[None]], critical: bool = True) -> None:
                tasks.create_task(supervise(name, run, critical=critical))

            configure_kernel = partial(reconcile, self._configure_kernel, kernel.HINT, self._kernel_due)
            # This task is not critical if another pod network is in use, because that network may have no bridge.
            start("kernel-settings", configure_kernel, critical=builtin)
            start("node-addresses", self._routes.nodes.informer.run)
            start("pod-ranges", self._namespaces.informer.run)
            # Wait until the added pod ranges are known. Otherwise the other tasks would remove the existing routes and
            # rules of those ranges.
            await self._namespaces.informer.synced.wait()
            hint = "check the output of `iptables -S`"
            start("firewall", partial(reconcile, self._open_firewall, hint, self._firewall_due))
            start("service-proxy", self._run_proxy)
            if (virtual := self._config.virtual_addresses) and virtual.pool:
                member = PoolMember(self._config.node_name, virtual, self._proxy, self._own_node)
                start("virtual-addresses", member.run, critical=False)
            start("network-policies", self._enforcer.run)
            start("connection-shares", self._connections.run, critical=False)
            if self._dns is not None:
                start("cluster-dns", partial(self._serve_dns, self._dns))
                self._upstreams = UpstreamWatch(self._dns, partial(self._report_fault, node_faults.DNS_UPSTREAM_DOWN))
                start("dns-upstreams", self._upstreams.run, critical=False)
                start("service-routes", self._service_routes.run, critical=False)
            start("replacements", partial(reconcile, self._report_replacements, nft.HINT), critical=False)
            start("nftables-cache", partial(reconcile, self._tables.close_if_unused, nft.HINT), critical=False)
            if builtin:
                start("pod-routes", self._routes.run)
                start("pod-reachability", self._reachability.run, critical=False)
                start("forwarding-probe", self._forwarding.run, critical=False)
                start("route-probe", self._route_watch.run, critical=False)
            if own_network:  # Pods that are on the bridge keep working after another network has taken over.
                start("masquerading", partial(reconcile, self._repair_masquerading, nft.HINT, self._masquerading_due))
                guard_link = partial(reconcile, self._guard_link_local, nft.HINT, self._link_local_due)
                start("link-local", guard_link, critical=False)
                start("pod-bridge", partial(reconcile, self._repair_bridge, "check the output of `ip address`"))
                hint = (
                    "install iptables and the CNI plugins; if a table is incompatible, see docs/operating/networking.md"
                )
                start("host-ports", partial(reconcile, self._repair_host_ports, hint), critical=False)

    def _remove_former_addresses(self) -> None:
        """Remove the previous process's virtual addresses if they are no longer configured.

        This must happen before the rules that guard those addresses are removed.
        """
        virtual = self._config.virtual_addresses
        remove_virtual(virtual_addresses().difference((virtual.api_address, *virtual.pool) if virtual else ()))

    async def secure_pod(self, uid: str, new: bool = False) -> None:
        """Wait until the policies for the pod's sandbox are enforced. new: the pod has had no container yet. Raises
        NetworkError."""
        await self._wait_for_ipv6(uid)
        await self._wait_for_vpn_routes(uid)
        self._update_dns_clients()
        self._connections.changed.set()
        await self._enforcer.secure_pod(uid, new)

    async def _wait_for_ipv6(self, uid: str) -> None:
        """Wait for the IPv6 rules.

        A sandbox can get its IPv6 address before this process has loaded any rule for that family.
        """
        if self._has_ipv6_rules():
            return
        if not any(each.pod["metadata"]["uid"] == uid and IPV6.select(each.ips) for each in self._local.pods()):
            return
        if not self._uses_bridge() and not IPV6.ranges(self.cluster_cidr):
            return  # Another network has given the pod an address that the cluster knows nothing of.
        if ipv6.why_disabled():
            return  # IPv6 was disabled after the pod got its address, so the pod uses only IPv4.
        await _wait_until(self._has_ipv6_rules, "the node's rules for IPv6 are not loaded yet")

    async def _wait_for_vpn_routes(self, uid: str) -> None:
        """On a VPN, wait for the routes that keep the pod's packets off the default route. They then stay in place."""
        if self._had_vpn_routes or self._is_replaced():
            return
        if not any(each.pod["metadata"]["uid"] == uid for each in self._local.pods()):
            return
        is_on_vpn = self._routes.is_on_vpn
        if is_on_vpn is None:
            is_on_vpn = await asyncio.to_thread(is_node_on_vpn, self._own_node())
        if is_on_vpn:
            await _wait_until(self._has_vpn_routes, "the node's routes for the VPN are not in place yet")
            self._had_vpn_routes = True

    def _has_vpn_routes(self) -> bool:
        if not self._routes.is_on_vpn:
            return False
        self._service_routes.changed.set()
        return self._dns is None or self._service_routes.covers_all_ranges()

    def _has_ipv6_rules(self) -> bool:
        return IPV6 in self._firewall_matches and self._proxy.has_rules(IPV6)

    def check_host_ports(self) -> None:
        """Check for port conflicts. Call this when a pod with hostPorts starts."""
        self._proxy.rescan()

    async def _run_proxy(self) -> None:
        await self._routes.nodes.informer.synced.wait()  # Otherwise the proxy could take other nodes' ports.
        await self._proxy.run()

    async def _open_firewall(self) -> None:
        for family in FAMILIES:
            if ranges := family.ranges(self.cluster_cidr):
                await self._open_firewall_for(family, ranges)

    async def _open_firewall_for(self, family: Family, cluster_cidr: str) -> None:
        config = self._config
        link = "" if self._is_replaced() else config.bridge
        desired = firewall.accepted_matches(cluster_cidr, link, config.dns_address, config.api_address)
        ports = self._ufw_tables[family]
        ports.cluster_cidr = cluster_cidr
        if self._firewall_matches.get(family, desired) != desired:
            await asyncio.to_thread(firewall.apply, desired, cluster_cidr, ports)
        self._firewall_matches[family] = desired
        await asyncio.to_thread(firewall.repair, self._tables, desired, cluster_cidr, ports)

    async def _serve_dns(self, server: dns.ClusterDns) -> None:
        await self._proxy.synced.wait()  # Otherwise existing Services would get NXDOMAIN.
        await reconcile(partial(self._configure_dns, server), dns.HINT, self._dns_due)

    async def _configure_dns(self, server: dns.ClusterDns) -> None:
        if "dns" in self._config.settings.disable or self._dns_replacement:
            await asyncio.to_thread(server.withdraw)
            return
        self._update_dns_clients()
        other_proxy = "service-proxy" in self._config.settings.disable or bool(self._kube_proxy_rules)
        await asyncio.to_thread(server.configure, self._pod_cidrs(), other_proxy)

    def _follow_dns_service(self) -> None:
        replacement = self._proxy.state.dns_replacement(self._config.dns_address)
        if replacement != self._dns_replacement:
            self._dns_replacement = replacement
            self._dns_due.set()

    def _update_dns_clients(self) -> None:
        if self._dns is not None:
            self._dns.set_clients({each.address: each.pod["metadata"]["namespace"] for each in self._local.pods()})

    async def _repair_masquerading(self) -> None:
        if "pod-network" in self._config.settings.disable and not link_index(self._config.bridge):
            await asyncio.to_thread(self._masquerade.ensure_removed)
        elif cidrs := self._pod_cidrs():
            await asyncio.to_thread(self._masquerade.configure, cidrs)
            # If the ranges changed meanwhile, run again: this call may have overwritten the table for the new ranges.
            if cidrs != self._pod_cidrs():
                self._masquerading_due.set()

    async def _guard_link_local(self) -> None:
        is_unused = "pod-network" in self._config.settings.disable and not link_index(self._config.bridge)
        await asyncio.to_thread(self._link_local.ensure_removed if is_unused else self._link_local.configure)

    def _current_pods(self) -> list[Attachment]:
        """The pods on the bridge. Pods of a former pod CIDR are omitted, so that no repair restores that CIDR."""
        attached = self._local.attachments(self._config.bridge)
        return [each for each in attached if str(each.gateway.network) in self._pod_cidrs()]

    async def _repair_bridge(self) -> None:
        current = self._current_pods()
        if not IPV6.ranges(self.cluster_cidr):  # Do not turn IPv6 back on after the operator has turned it off.
            current = [each._replace(ipv6_address="", ipv6_gateway=None) for each in current]
        repair = partial(bridge.repair, self._config.bridge, current)
        links = self._dual_links if any(each.ipv6_address for each in current) else self._links
        await asyncio.to_thread(links.check_if_changed, repair, current)

    async def _repair_host_ports(self) -> None:
        await asyncio.to_thread(
            self._host_ports.repair, self._local.attachments(self._config.bridge), self._is_replaced()
        )

    def _is_replaced(self) -> bool:
        """Whether new pods join a pod network other than knarr's."""
        config = self._config
        if not config.own_network or "pod-network" in config.settings.disable:
            return True
        return bool(cni_files.replacement(config.cni_dir / "net.d", config.bridge))

    def _uses_bridge(self) -> bool:
        return not self._is_replaced() or (
            self._config.own_network and bool(self._local.attachments(self._config.bridge))
        )

    async def _report_replacements(self) -> None:
        others = await asyncio.to_thread(replacements.survey, self._is_replaced())
        if others.kube_proxy_rules != self._kube_proxy_rules:
            self._kube_proxy_rules = others.kube_proxy_rules
            self._dns_due.set()
        config = self._config
        messages = replacements.describe(others, config.settings.disable, self._enforcer.has_policies)
        messages["port-guard"] = self._enforcer.describe_weakness()
        report_member_health("unenforced-policies", self, self._enforcer.describe_gap() or None)
        if config.dns_address and self._proxy.synced.is_set():
            messages["dns"] = replacements.describe_dns(
                others, config.settings.disable, config.dns_address, self._dns_replacement
            )
        for part, message in messages.items():
            self._report(part, message)
