"""The agent's interface to the forwarder, which connects this host to the masters.

The forwarder is in rust/knarr-gateway/src/forwarder.rs.
"""

from typing import Any, Protocol


class Forwarder(Protocol):
    def share_connection(self, transport: Any) -> None:
        """Make the forwarder probe the chosen master over this transport's connection."""

    def request_probe(self) -> None:
        """Probe the chosen master now."""

    def record_renewal(self, transport: Any) -> None:
        """Record that the node has just renewed its Lease with this transport. The renewal may count as a probe."""

    def lease_interval(self) -> int | None:
        """The seconds between two renewals of a node's Lease, if the masters announce them."""
