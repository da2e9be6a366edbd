"""All hollow nodes of a run. The first group is in this process, and each further group in a child."""

import asyncio
from collections.abc import Mapping
from itertools import pairwise
from typing import Any

from knarr import _core
from knarr.client.http import HttpClient
from knarr.load.devices import Devices
from knarr.load.host import ConnectionBudget
from knarr.load.node_process import NodeGroup, NodeProcess, Sample
from knarr.load.nodes import Addresses, HollowNodes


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
        self.children: list[NodeProcess] = []
        self._client = client
        self._budget = budget
        self._addresses = addresses
        self._options = options | {"prefix": prefix}
        self._local: HollowNodes | None = None

    @property
    def started(self) -> bool:
        return bool(self._groups)

    @property
    def _groups(self) -> list[_core.HollowNodes | NodeProcess]:
        return [self._local.running, *self.children] if self._local is not None and self._local.started else []

    def _divide_into_groups(self, node: Mapping[str, Any], devices: Devices) -> list[NodeGroup]:
        budget, groups = self._budget, []
        wholes = range(1, self.count + 1), range(budget.sets), range(*self._addresses.pods)
        for numbers, sets, pods in zip(*(_divide(whole, budget.processes) for whole in wholes), strict=True):
            addresses = self._addresses._replace(pods=(pods.start, pods.stop))
            options = self._options | {"connections": len(sets) * budget.per_node, "addresses": addresses}
            groups.append(NodeGroup(self._client.connection, options, numbers, node, devices))
        return groups

    async def add_all(self, node: Mapping[str, Any], devices: Devices) -> None:
        """Start and register the nodes. Raises ApiError or Refusal."""
        first, *others = self._divide_into_groups(node, devices)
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
