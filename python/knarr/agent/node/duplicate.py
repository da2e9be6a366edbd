"""Notices another host that runs as this node, such as the original of a cloned disk.

A Node with another host's address can also mean that this host has moved. Only the Lease tells the two cases apart.
If the Lease is renewed while this agent is not renewing it, another host runs as this node.
"""

import asyncio
import time
from collections.abc import Mapping
from typing import Any

from knarr.client.errors import NotFound
from knarr.client.protocol import Client
from knarr.client.resources import LEASES
from knarr.conventions.node_address import node_addresses
from knarr.conventions.node_leases import NAMESPACE, USUAL_INTERVAL_SECONDS, interval_for
from knarr.kits.objects import annotations_of
from knarr.kits.text.timestamps import format_micro_time

from ..errors import AgentError
from .lease import HOLDER_ADDRESS

POLL_SECONDS = 0.5
LATE_SECONDS = 3.0
"""The other host's renewal may be this late."""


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


async def is_lease_being_renewed(client: Client, name: str, joined_at: str = "") -> bool:
    """Whether somebody else renews the node's Lease within its interval. This does not depend on synchronized clocks.

    joined_at: this host's address. It is passed only while the agent starts. If the Lease names that address, this host
    has just joined and owns the Lease, so the result is False.
    """

    async def read_spec() -> Mapping[str, Any]:
        try:
            lease = await client.get(LEASES, name, NAMESPACE)
        except NotFound:
            return {}
        has_just_joined = joined_at and annotations_of(lease).get(HOLDER_ADDRESS) == joined_at
        return {} if has_just_joined else lease.get("spec") or {}

    spec = await read_spec()
    if not (first := spec.get("renewTime")):
        return False
    interval = interval_for(spec.get("leaseDurationSeconds"))
    # With a long interval, renew once before waiting: the grace period does not cover two intervals without a renewal.
    if interval > USUAL_INTERVAL_SECONDS:
        patch = {"spec": {"renewTime": format_micro_time(time.time())}}
        first = (await client.patch(LEASES, name, patch, NAMESPACE))["spec"]["renewTime"]
    for _ in range(int((interval + LATE_SECONDS) / POLL_SECONDS)):
        await asyncio.sleep(POLL_SECONDS)
        if (await read_spec()).get("renewTime") != first:
            return True
    return False
