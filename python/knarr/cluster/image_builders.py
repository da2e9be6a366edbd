"""Images from this machine's Docker or buildah, for `knarr image load --from-docker` and `knarr image build`.

Both give an archive, which is loaded like any other one.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from knarr.agent.daemons.docker import wait_for_engine
from knarr.agent.errors import AgentError
from knarr.agent.images.store import DockerStore
from knarr.agent.runtime.docker.engine import SOCKET, Engine
from knarr.cluster.config import Config
from knarr.cluster.images import load, require_image_store, translate_errors
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say

DOCKER_SECONDS = 2.0
NO_CLIENT = "install the package docker-cli (docker-ce-cli in Docker's own repository), or buildah"
NO_BUILDER = "apt-get install docker.io and start it, or apt-get install buildah"


def local_docker_endpoint(config: Config) -> str:
    """The Docker that `docker` would use: that of DOCKER_HOST, or the node's own. Raises Refusal for a remote one."""
    given = os.environ.get("DOCKER_HOST", "") or config.docker or SOCKET
    if not given.startswith(("unix://", "/")):
        raise Refusal(f"DOCKER_HOST is {given}, and only a Docker on this machine can be used", "unset DOCKER_HOST")
    return given


def load_from_docker(config: Config, name: str, nodes: Sequence[str], say: Say) -> None:
    """Load an image of this machine's Docker onto the nodes. Raises Refusal."""
    require_image_store(config)
    with tempfile.TemporaryDirectory(dir=config.data_dir, prefix="image-") as scratch:
        archive = Path(scratch) / "image.tar"
        with translate_errors():
            asyncio.run(_export_image(local_docker_endpoint(config), name, archive))
        load(config, str(archive), nodes, say)


async def _export_image(endpoint: str, name: str, archive: Path) -> None:
    await wait_for_engine(endpoint, DOCKER_SECONDS)
    store = DockerStore(Engine(endpoint))
    try:
        await store.image_id(name)  # This raises a clear error if the image does not exist.
        with await asyncio.to_thread(archive.open, "wb") as file:
            async for piece in store.export(name):
                await asyncio.to_thread(file.write, piece)
    finally:
        await store.close()


def build(config: Config, folder: str, name: str, nodes: Sequence[str], say: Say) -> None:
    """Build an image with the local Docker or buildah, and load it onto the nodes. Raises Refusal."""
    require_image_store(config)
    if not any((Path(folder) / file).is_file() for file in ("Dockerfile", "Containerfile")):
        raise Refusal(f"{folder} has no Dockerfile", "name the folder that contains it")
    docker_runs = _docker_responds(local_docker_endpoint(config))
    if docker_runs and shutil.which("docker") is not None:
        _run_builder("docker", "--host", _socket_url(local_docker_endpoint(config)), "build", "--tag", name, folder)
        load_from_docker(config, name, nodes, say)
        return
    if shutil.which("buildah") is None:
        if docker_runs:
            raise Refusal("Docker is running, but the command `docker` is not installed", NO_CLIENT)
        raise Refusal("there is neither a running Docker nor buildah to build with", NO_BUILDER)
    with tempfile.TemporaryDirectory(dir=config.data_dir, prefix="image-") as scratch:
        archive = Path(scratch) / "image.tar"
        _run_builder("buildah", "build", "--tag", name, folder)
        _run_builder("buildah", "push", name, f"docker-archive:{archive}:{name}")
        load(config, str(archive), nodes, say)


def _docker_responds(endpoint: str) -> bool:
    try:
        asyncio.run(wait_for_engine(endpoint, seconds=0.0))
    except AgentError:
        return False
    return True


def _socket_url(endpoint: str) -> str:
    return endpoint if endpoint.startswith("unix://") else f"unix://{endpoint}"


def _run_builder(*command: str) -> None:
    """Run a builder. Its output is progress, so it goes to standard error."""
    if subprocess.run(command, stdout=sys.stderr, check=False).returncode != 0:
        raise Refusal(f"{command[0]} failed", "its output above says why")
