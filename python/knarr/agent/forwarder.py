"""The agent's interface to the forwarder, which connects this host to the masters.

The forwarder is in rust/knarr-client/src/pair.
"""

from typing import Any, Protocol


class Forwarder(Protocol):
    def requests(self, like: Any) -> Any:
        """A transport whose watches run at the primary master. It returns the same objects and errors as `like`."""

    def lease(self, like: Any) -> Any:
        """A transport to the standby master. After a request has failed, the next one goes to the other master."""

    def lease_interval(self) -> int | None:
        """The seconds between two renewals of a node's Lease, if the masters announce them."""
