"""The interface for other tasks in the agent's process, such as the synchronization of images and keys."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from knarr.client.protocol import Client

from .config import AgentConfig
from .credentials import Credentials
from .server.handlers import Handlers


@dataclass(frozen=True)
class Companion:
    """The argument of each task in `run(companions=...)`."""

    client: Client
    config: AgentConfig
    node: Callable[[], Mapping[str, Any]]
    handlers: Handlers
    tell_loaded: Callable[[Mapping[str, str]], Awaitable[None]]  # see `NodeStatus.report_loaded_images`
    credentials: Credentials
    sync_images: Callable[[], Awaitable[None]]  # keeps the images from `knarr image load` on this node
    proxy_client: Callable[[], Client]  # returns the client with the service proxy's credentials


CompanionTask = Callable[[Companion], Awaitable[None]]
