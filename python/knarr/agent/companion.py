"""The interface for other tasks in the agent's process, such as the synchronization of images and keys."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from knarr.client.protocol import Client

from .config import AgentConfig
from .credentials import Credentials


@dataclass(frozen=True)
class Companion:
    client: Client
    config: AgentConfig
    node: Callable[[], Mapping[str, Any]]
    sync_images: Callable[[], Awaitable[None]]  # keeps the images from `knarr image load` on this node
    credentials: Credentials


CompanionTask = Callable[[Companion], Awaitable[None]]
