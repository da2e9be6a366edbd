"""Whose share a request takes."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from knarr.errors import StatusError

THREADS_PER_USER: Final = 4
_ACCOUNT: Final = "system:serviceaccount:"


def share_holder(user: str) -> str:
    """As in the gateway, the ServiceAccounts of a namespace other than kube-system count as one user."""
    shared = user.startswith(_ACCOUNT) and not user.startswith(f"{_ACCOUNT}kube-system:")
    return user.rpartition(":")[0] + ":" if shared else user


class ThreadShares:
    """For the routes of programs that were written before the gateway gave each user a share of the threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._taken: Counter[str] = Counter()

    @contextmanager
    def take(self, user: str) -> Iterator[None]:
        """Raises StatusError (429)."""
        holder = share_holder(user)
        with self._lock:
            if self._taken[holder] >= THREADS_PER_USER:
                raise StatusError.too_many_requests("the limit of expensive requests for one user is reached", 1)
            self._taken[holder] += 1
        try:
            yield
        finally:
            with self._lock:
                self._taken -= {holder: 1}
