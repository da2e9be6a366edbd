"""Notices another host that runs as this node, such as the original of a cloned disk.

A Node with another host's address can also mean that this host has moved. Only the Lease tells the two apart: while
this agent does not renew it, nobody else should.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from knarr.conventions.node_address import node_addresses

from ..errors import AgentError

POLL_SECONDS = 0.5


def duplicate_node_error(name: str, address: str) -> AgentError:
    return AgentError(
        f"another host runs as {name}, at {address}: one of the two is a copy of the other's disk",
        "switch the copy off, or give it a name of its own: `knarr join ... --node-name NEW`;"
        " see docs/operating/recovery.md",
    )


def foreign_address(node: Mapping[str, Any], own: str) -> str:
    """Return the Node's address if it belongs to another host, else ""."""
    addresses = node_addresses(node)
    return "" if own in addresses else next(iter(addresses), "")


async def is_lease_being_renewed(renew_time: Callable[[], Awaitable[str]], seconds: float) -> bool:
    """Whether a Lease's renewTime changes within `seconds`. This does not depend on synchronized clocks."""
    first = await renew_time()
    for _ in range(int(seconds / POLL_SECONDS) if first else 0):
        await asyncio.sleep(POLL_SECONDS)
        if await renew_time() != first:
            return True
    return False
