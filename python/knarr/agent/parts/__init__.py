"""Builds the parts of the agent, one module for each duty. Each part gets its dependencies through its constructor."""

from contextlib import AsyncExitStack
from typing import NamedTuple

from knarr.client import Connection

from ..config import AgentConfig
from .base import BaseParts, build_base
from .housekeeping import HousekeepingParts, build_housekeeping
from .network import NetworkParts, build_network
from .pods import PodParts, build_pods
from .runtime import RuntimeParts, build_runtime
from .server import ServerParts, build_server
from .volumes import VolumeParts, build_volumes


class Parts(NamedTuple):
    base: BaseParts
    runtime: RuntimeParts
    volumes: VolumeParts
    network: NetworkParts
    pods: PodParts
    housekeeping: HousekeepingParts
    server: ServerParts


async def build_parts(config: AgentConfig, connection: Connection, stack: AsyncExitStack) -> Parts:
    """Start the runtime and the registration of the node, and build everything else.

    `stack` closes the parts in reverse order, even if a step fails. So first the server stops taking requests, then
    the tasks end, and only then are the parts that the tasks use closed.
    """
    base = await build_base(config, connection, stack)
    runtime = await build_runtime(base, stack)
    volumes = build_volumes(base, stack)
    network = build_network(base, stack)
    pods = await build_pods(base, runtime, volumes, network, stack)
    housekeeping = build_housekeeping(base, runtime, volumes, network, pods, stack)
    stack.push_async_callback(base.tasks.close)
    server = build_server(base, runtime, volumes, network, pods, housekeeping, stack)
    return Parts(base, runtime, volumes, network, pods, housekeeping, server)
