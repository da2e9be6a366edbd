"""Opens the runtime's image store. Its clients are imported lazily: they take memory, and many nodes never use them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..config import AgentConfig

if TYPE_CHECKING:
    from .store import ImageStore


def open_store(config: AgentConfig) -> ImageStore:
    from .store import store_of

    return store_of(config)
