"""A node's task for the pool of virtual addresses.

The node reports whether it is in the pool's subnet, and runs an `Announcer` while it is a candidate for any address.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from knarr.client import ApiError, HttpClient, load_kubeconfig
from knarr.client.resources import NODES
from knarr.kits.tasks import report_failure, report_healthy
from knarr.network.family import IPV4
from knarr.network.reconcile import CHECK_SECONDS
from knarr.network.service_proxy.proxy import Proxy
from knarr.network.virtual.announcer import Announcer, Candidates
from knarr.network.virtual.leases import USER_AGENT, NodeLeases
from knarr.network.virtual.link import find_link
from knarr.network.virtual.pool import SUBNET_ANNOTATIONS, VirtualConfig


class PoolMember:
    """Runs this node's part in the address pool. own_node: returns this node's Node object."""

    def __init__(
        self, name: str, config: VirtualConfig, proxy: Proxy, own_node: Callable[[], Mapping[str, Any]]
    ) -> None:
        self._name = name
        self._config = config
        self._proxy = proxy
        self._own_node = own_node
        self._candidates: Candidates = {}

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._report_subnet())
            while True:
                if await self._wait_for_candidacy():
                    await self._announce()

    async def _wait_for_candidacy(self) -> bool:
        """Wait for the proxy's next round, then return whether this node is a candidate for any address.

        Waiting ensures that the node never holds an address before the proxy has loaded the rules for that address.
        """
        await self._proxy.applied.wait()
        candidacies = self._proxy.state.candidacies
        families = (family for family in candidacies if family is IPV4 or self._proxy.has_rules(family))
        self._candidates = dict(each for family in families for each in candidacies[family].values())
        return bool(self._candidates)

    async def _announce(self) -> None:
        loop = asyncio.get_running_loop()
        announcer = Announcer(
            self._name,
            self._config.pool,
            self._open_leases,
            lambda: self._candidates,
            on_lost=lambda names: loop.call_soon_threadsafe(self._set_lost, names),
        )
        announcer.start()
        is_exiting = True
        try:
            while await self._wait_for_candidacy() or announcer.has_addresses:
                if problem := announcer.problem:
                    report_failure(problem)
                else:
                    report_healthy()
            is_exiting = False
        finally:
            await asyncio.shield(asyncio.to_thread(announcer.stop, is_exiting))
            self._set_lost(frozenset())
            report_healthy()

    def _open_leases(self) -> NodeLeases:
        config = self._config
        node = load_kubeconfig(config.node_kubeconfig)
        proxy = load_kubeconfig(config.proxy_kubeconfig)
        return NodeLeases(self._name, node, proxy, config.masters)

    def _set_lost(self, names: frozenset[str]) -> None:
        self._proxy.state.set_lost_nodes(names)
        self._proxy.changed.set()

    def _subnets(self) -> dict[str, str | None]:
        """The Node annotations that name the pool's subnet, one per family.

        An annotation's value is None if this node is not in that subnet.
        """
        subnets: dict[str, str | None] = {}
        for family, key in SUBNET_ANNOTATIONS.items():
            pool = family.select(self._config.pool)
            link = find_link(pool) if pool else None
            subnets[key] = str(link.subnet) if link else None
        return subnets

    async def _report_subnet(self) -> None:
        while True:
            present = self._own_node().get("metadata", {}).get("annotations") or {}
            if changes := {key: subnet for key, subnet in self._subnets().items() if subnet != present.get(key)}:
                patch = {"metadata": {"annotations": changes}}
                try:
                    async with HttpClient(load_kubeconfig(self._config.node_kubeconfig), user_agent=USER_AGENT) as http:
                        await http.patch(NODES, self._name, patch)
                    report_healthy()
                except ApiError as error:
                    report_failure(f"could not report the subnet of the pool: {error}")
            await asyncio.sleep(CHECK_SECONDS)
