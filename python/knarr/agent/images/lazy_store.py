"""Opens the runtime's image store. Its clients are imported lazily: they take memory, and many nodes never use them."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from ..config import AgentConfig
lazy from .store import ImageStore, store_of


def open_store(config: AgentConfig) -> ImageStore:
    return store_of(config)


@asynccontextmanager
async def opened(make_store: Callable[[], ImageStore]) -> AsyncIterator[ImageStore]:
    """Open a store for the length of a block."""
    store = make_store()
    try:
        yield store
    finally:
        await store.close()
