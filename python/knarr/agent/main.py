"""Runs an agent until a signal ends it."""

import asyncio
import signal
from collections.abc import Callable, Sequence

from knarr.client import Connection
from knarr.kits.system.memory import release_memory
from knarr.kits.ticks import until_tick

from .agent import Agent, CompanionTask
from .config import SHUTDOWN_SIGNAL, AgentConfig
from .pools import threads

RELEASE_SECONDS = 10.0


async def serve(
    config: AgentConfig,
    connection: Connection,
    on_ready: Callable[[], None] | None,
    companions: Sequence[CompanionTask],
) -> None:
    """Run until SIGTERM, SIGINT or the end of a shutdown. Raises AgentError if the node cannot start."""
    stop, host_down = asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.set_default_executor(threads(16, "agent"))
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    loop.add_signal_handler(SHUTDOWN_SIGNAL, host_down.set if config.real else stop.set)
    async with Agent(config, connection) as agent:
        starting = asyncio.create_task(_start(agent, on_ready, companions))
        stopping = asyncio.create_task(stop.wait())
        down = asyncio.create_task(host_down.wait())
        releasing = asyncio.create_task(_release_memory_regularly())
        displaced = asyncio.create_task(agent.node.displaced.wait())
        await asyncio.wait((starting, stopping, down, displaced), return_when=asyncio.FIRST_COMPLETED)
        if starting.done():
            starting.result()
        await asyncio.wait((stopping, down, displaced), return_when=asyncio.FIRST_COMPLETED)
        for task in (starting, down, releasing, displaced):
            task.cancel()
        if agent.node.displacement is not None:
            stopping.cancel()
            raise agent.node.displacement
        if not stop.is_set():
            shutdown = asyncio.create_task(agent.shut_down())
            await asyncio.wait((stopping, shutdown), return_when=asyncio.FIRST_COMPLETED)
            stopping.cancel()
            if shutdown.done():
                shutdown.result()
            shutdown.cancel()


async def _start(agent: Agent, on_ready: Callable[[], None] | None, companions: Sequence[CompanionTask]) -> None:
    await agent.serve(companions)
    # Without the built-in pod network, do not wait: Ready then depends on an add-on, which needs a running cluster.
    if "pod-network" not in agent.config.settings.disable:
        await agent.node.ready.wait()
    if on_ready is not None:
        on_ready()


async def _release_memory_regularly() -> None:
    """Return freed memory to the system. gRPC and the file threads leave megabytes behind after each burst."""
    while True:
        await asyncio.sleep(until_tick(RELEASE_SECONDS))
        release_memory()
