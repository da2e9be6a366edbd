"""The agent's interface to its host's forwarder to the masters (rust/knarr-gateway/src/forwarder.rs)."""

from __future__ import annotations

from typing import Any, Protocol


class Forwarder(Protocol):
    def share_connection(self, transport: Any) -> None:
        """Send the probes of the chosen master on the connection of this transport."""

    def request_probe(self) -> None:
        """Probe the chosen master now."""

    def record_renewal(self, transport: Any) -> None:
        """Record that the node has just renewed its Lease with this transport. The renewal may count as a probe."""

    def lease_interval(self) -> int | None:
        """The seconds between two renewals of a node's Lease, if the masters announce them."""
