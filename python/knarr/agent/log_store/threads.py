"""Threads for calls of the log store."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

from knarr.kits.shares import TENANT, FairThreads

T = TypeVar("T")


class NamespaceThreads(FairThreads):
    """A thread pool that runs one call at a time for each namespace, in order."""

    def __init__(self, size: int, name: str) -> None:
        super().__init__(size, 1, name)

    def submit_for(self, namespace: str, call: Callable[[], T]) -> Future[T]:
        before = TENANT.set(namespace)
        try:
            return self.submit(call)
        finally:
            TENANT.reset(before)
