"""Opens the runtime's image store. Its clients are imported lazily: they take memory, and many nodes never use them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from ..config import AgentConfig

if TYPE_CHECKING:
    from .store import ImageStore


def open_store(config: AgentConfig) -> ImageStore:
    from .store import store_of

    return store_of(config)


@asynccontextmanager
async def opened(make_store: Callable[[], ImageStore]) -> AsyncIterator[ImageStore]:
    """Open a store for the length of a block."""
    store = make_store()
    try:
        yield store
    finally:
        await store.close()
