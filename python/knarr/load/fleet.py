"""All hollow nodes of a run. The first group is in this process, and each further group in a child."""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from itertools import pairwise, takewhile
from typing import Any

from knarr import _core
from knarr.client.http import HttpClient
from knarr.kits.crypto.certificates import make_key, pem_of_key
from knarr.load.agents import AgentOptions
from knarr.load.certificates import PROXY, Issuer, node_user
from knarr.load.devices import Devices
from knarr.load.host import ConnectionBudget
from knarr.load.node_process import NodeGroup, NodeProcess, Sample
from knarr.load.nodes import Addresses, HollowNodes

Agent = Callable[[range], AgentOptions | None]
"""Returns the options of a group, given the numbers of its nodes that have connections of their own."""


def _divide(whole: range, parts: int) -> list[range]:
    """Consecutive ranges whose lengths differ by at most one."""
    bounds = [whole.start + len(whole) * number // parts for number in range(parts + 1)]
    return [range(start, stop) for start, stop in pairwise(bounds)]


class Fleet:
    """All hollow nodes of a run. The figures are those of `_core.HollowNodes`, summed over the groups."""

    def __init__(
        self,
        client: HttpClient,
        count: int,
        budget: ConnectionBudget,
        addresses: Addresses,
        *,
        prefix: str,
        **options: Any,  # further arguments of HollowNodes
    ) -> None:
        self.count = count
        self.prefix = prefix
        self.budget = budget
        self.uncertified = 0  # the agents with connections of their own that got no certificate
        self.children: list[NodeProcess] = []
        self._client = client
        self._addresses = addresses
        self._options = options | {"prefix": prefix}
        self._local: HollowNodes | None = None

    @property
    def started(self) -> bool:
        return bool(self._groups)

    @property
    def _groups(self) -> list[_core.HollowNodes | NodeProcess]:
        return [self._local.running, *self.children] if self._local is not None and self._local.started else []

    def _divide_into_groups(self, node: Mapping[str, Any], devices: Devices, agent: Agent) -> list[NodeGroup]:
        groups = []
        pod_ranges = _divide(range(*self._addresses.pods), self.budget.processes)
        for (numbers, own), pods in zip(self._shares(), pod_ranges, strict=True):
            addresses = self._addresses._replace(pods=(pods.start, pods.stop))
            options = self._options | {"connections": len(own), "addresses": addresses, "agent": agent(own)}
            groups.append(NodeGroup(self._client.connection, options, numbers, node, devices))
        return groups

    def _shares(self) -> list[tuple[range, range]]:
        """For each process, the numbers of its nodes, and of those that get new connections."""
        budget = self.budget
        own = self.count - budget.sharing_nodes if budget.group_size else budget.sets
        parts = _divide(range(1, self.count + 1), budget.processes), _divide(range(own), budget.processes)
        return [(numbers, numbers[: len(part)]) for numbers, part in zip(*parts, strict=True)]

    async def agent_options(self, common: AgentOptions, issue: Issuer) -> Agent:
        """Get certificates for the nodes that have connections of their own. Raises ApiError."""
        users = {number: node_user(f"{self.prefix}{number}") for _, own in self._shares() for number in own}
        key = make_key()
        issued = await issue([*([] if common.has_feed else [PROXY]), *users.values()], key)
        self.uncertified = sum(user not in issued for user in users.values())
        common = replace(common, group_size=self.budget.group_size, key=pem_of_key(key))
        common = replace(common, proxy_certificate=issued.get(PROXY, b""))

        def of_group(own: range) -> AgentOptions:
            certified = takewhile(issued.__contains__, (users[number] for number in own))
            return replace(common, certificates=tuple(issued[user] for user in certified))

        return of_group

    async def add_all(self, node: Mapping[str, Any], devices: Devices, agent: Agent = lambda _: None) -> None:
        """Start and register the nodes. Raises ApiError or Refusal."""
        first, *others = self._divide_into_groups(node, devices, agent)
        self._local = first.create(self._client)
        await self._local.start()
        for group in others:
            self.children.append(await NodeProcess.start(group))
        await self._local.add(len(first.numbers), node, devices=devices)
        for child in self.children:
            await child.wait_until_added()

    def refuse_if_incomplete(self) -> None:
        for child in self.children:
            child.refuse_if_ended()

    @property
    def registered(self) -> int:
        return sum(group.registered for group in self._groups)

    @property
    def watching(self) -> int:
        return sum(group.watching for group in self._groups)

    @property
    def last_error(self) -> tuple[float, int, bytes] | None:
        return min((error for group in self._groups if (error := group.last_error)), default=None)

    @property
    def service_revisions(self) -> tuple[int, int]:
        """The revisions of Services and of EndpointSlices that 99 % of the agents in each group have reached."""
        services, slices = zip(*(group.service_revisions for group in self._groups), strict=True)
        return min(services), min(slices)

    @property
    def nodes_by_server(self) -> Counter[str]:
        """The number of agents that have all their subscriptions open at each server, by its HOST:PORT."""
        return sum((Counter(dict(group.placement()[0])) for group in self._groups), Counter())

    @property
    def without_standby(self) -> int:
        return sum(group.placement()[1] for group in self._groups)

    def take(self) -> list[Sample]:
        return [sample for group in self._groups for sample in group.take()]

    def unanswered(self) -> list[float]:
        return [seconds for group in self._groups for seconds in group.unanswered()]

    def fail(self, count: int) -> int:
        failed = 0
        for group in self._groups:
            failed += group.fail(count - failed)
        return failed

    def recover(self) -> None:
        for group in self._groups:
            group.recover()

    async def stop(self) -> None:
        """Stop responding. The nodes' objects remain."""
        for group in self._groups:
            group.stop()
        await asyncio.gather(*(child.wait_until_stopped() for child in self.children))
