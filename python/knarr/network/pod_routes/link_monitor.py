"""Notices changes of links, addresses and routes, so that a periodic check runs `ip` only after a change."""

import socket
from collections.abc import Callable
from functools import cached_property

from knarr.network.linux import netlink
from knarr.network.linux.addresses import is_refresh
from knarr.network.pod_routes import rtnetlink

QUEUE_BYTES = 64 << 10
"""The socket's buffer. It can be small, because lost announcements count as a change too."""


class LinkMonitor:
    """Watches the network namespace of the thread that first uses it. groups: rtnetlink multicast groups."""

    def __init__(self, groups: int) -> None:
        self._groups = groups
        self._checked: tuple[object] | None = None

    @cached_property
    def _announcements(self) -> socket.socket:
        return rtnetlink.subscribe(self, self._groups, QUEUE_BYTES)

    def check_if_changed(self, check: Callable[[], None], desired: object = None) -> None:
        """Call `check`. Skip it if it has passed for the same `desired` and the kernel has reported no change since."""
        announced = netlink.read_notifications(self._announcements)
        if announced is None or not all(is_refresh(*each) for each in announced) or self._checked != (desired,):
            self._checked = None
            check()
            self._checked = (desired,)
