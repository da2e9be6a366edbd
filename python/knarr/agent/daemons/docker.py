"""Connects a node to the host's Docker Engine, which knarr never starts, stops or configures."""

import asyncio
from pathlib import Path

from knarr.kits.polling import Polls
from knarr.kits.system.presence import is_socket

from ..config import AgentConfig
from ..errors import AgentError
from ..host import cni, cni_plugins
from ..images.registries import Registries
from ..images.store import DockerStore
from ..pods.podspec import AGENT_LABEL
from ..runtime import Runtime, RuntimeCallError
from ..runtime.docker.convert import KIND, Machine
from ..runtime.docker.engine import SOCKET, Engine, EngineTooOld
from ..runtime.docker.plugins import Plugins
from ..runtime.docker.runtime import DockerRuntime
from .containerd import may_lower_oom_score, pause_archive_file

START_SECONDS = 30.0
"""How long an Engine may take to open its socket."""
BOOT_SECONDS = 300.0
"""How long a starting agent waits for the Engine, which can start much later at boot."""
POLL_SECONDS = 0.2


def create_docker_runtime(config: AgentConfig, registries: Registries | None = None) -> DockerRuntime:
    """Create the runtime client without contacting the Engine. Raises AgentError if CNI plugins are missing."""
    folder = config.data_dir / "agent" / "docker"
    plugins = Plugins(cni_plugins.directory(config), cni.conf_dir(config), config.cni_dir / "results")
    registries = registries or Registries.of(config)
    return DockerRuntime(
        Engine(config.docker_endpoint),
        plugins,
        config.sandbox_image,
        folder,
        registries.mirrors,
        Machine(oom_score_min(), config.log_max_bytes, config.log_max_files),
        registries.mirrored_path,
    )


def oom_score_min() -> int:
    """Return the lowest allowed OOM score. If this process may not lower scores, the minimum is its own score."""
    return -1000 if may_lower_oom_score() else int(Path("/proc/self/oom_score_adj").read_text())


async def start(config: AgentConfig, registries: Registries | None = None) -> DockerRuntime:
    """Wait for the Engine, and load the sandbox image if it is missing. Raises AgentError."""
    runtime = create_docker_runtime(config, registries)
    try:
        await wait_for_engine(config.docker_endpoint, BOOT_SECONDS)
        await ensure_sandbox_image(config, runtime)
    except RuntimeCallError as error:
        await runtime.close()
        raise AgentError(str(error), "see `docker info`") from None
    except AgentError:
        await runtime.close()
        raise
    return runtime


async def ensure_sandbox_image(config: AgentConfig, runtime: Runtime) -> None:
    """Load the sandbox image if it is missing, as after `docker image prune`. Raises AgentError, RuntimeCallError."""
    if await runtime.image(config.sandbox_image) is None:
        store = DockerStore(Engine(config.docker_endpoint))
        try:
            with pause_archive_file(config.sandbox_image) as archive:
                await store.load(archive)
        finally:
            await store.close()


def remove_orphaned_containers(instance: str) -> None:
    """Remove the Docker containers of a node whose data was deleted. Blocks. Raises RuntimeCallError."""
    if is_socket(Path(SOCKET.removeprefix("unix://"))):
        asyncio.run(_remove_orphaned_containers(instance))


async def _remove_orphaned_containers(instance: str) -> None:
    engine = Engine()
    try:
        filters = {"label": [KIND, f"{AGENT_LABEL}={instance}"]}
        for each in await engine.call("GET", "/containers/json", {"all": "1", "filters": filters}):
            await engine.call("DELETE", f"/containers/{each['Id']}", {"v": "1", "force": "1"})
    finally:
        await engine.close()


async def wait_for_engine(endpoint: str, seconds: float = START_SECONDS) -> None:
    """Wait until the Engine responds. Raises AgentError if it does not respond or is too old.

    seconds: how long to retry. Once the Engine accepts a request, the normal call timeout applies instead.
    """
    engine = Engine(endpoint)
    try:
        async for _ in Polls(seconds, POLL_SECONDS):
            try:
                await engine.call("GET", "/info")
                return
            except EngineTooOld as error:
                raise AgentError(str(error), "install a newer one, or omit --runtime docker") from None
            except RuntimeCallError as error:
                details = error.details
        hint = "apt-get install docker.io and start it, or omit --runtime docker"
        raise AgentError(f"no Docker Engine responds on {endpoint or SOCKET}: {details}", hint)
    finally:
        await engine.close()
