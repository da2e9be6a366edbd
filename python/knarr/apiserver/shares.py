"""Limits each user's share of the routes that Python handles."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from knarr.apiserver.http import User
from knarr.kits.cpu_share import CpuShare

CORES_PER_USER: Final = 0.1
_UNLIMITED_GROUPS: Final = frozenset({"system:masters", "system:nodes", "system:serviceaccounts:kube-system"})
_UNLIMITED_USERS: Final = ("system:kube-controller-manager", "system:kube-scheduler")
_ACCOUNT: Final = "system:serviceaccount:"


def share_holder(user: str) -> str:
    """The key that a user's limits are counted by. Outside kube-system, a namespace's ServiceAccounts share a key."""
    shared = user.startswith(_ACCOUNT) and not user.startswith(f"{_ACCOUNT}kube-system:")
    return user.rpartition(":")[0] + ":" if shared else user


class RouteCpuLimiter:
    """Divides the routes' CPU time among users. All handlers need the GIL, so one busy handler slows all the others."""

    def __init__(self) -> None:
        self._share = CpuShare(CORES_PER_USER)

    @contextmanager
    def turn(self, user: User) -> Iterator[None]:
        """Wait while the user is over its share, then charge it for the CPU time of the `with` block."""
        holder = share_holder(user.name)
        self._share.record_request(holder)
        is_limited = _UNLIMITED_GROUPS.isdisjoint(user.groups) and user.name not in _UNLIMITED_USERS
        if is_limited and (delay := self._share.delay(holder)):
            time.sleep(delay)
        with self._share.charging(holder):
            yield
