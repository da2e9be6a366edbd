"""Checks the prerequisites for real containers. Each function raises AgentError if one is missing."""

import os
import shutil
from pathlib import Path
lazy import asyncio

from knarr.kits.system.presence import is_socket

from ..errors import AgentError
lazy from ..daemons.docker import wait_for_engine

DOCKER_SECONDS = 3.0
"""How long `knarr up` waits for a Docker Engine."""
OWN_RUNTIME_PROGRAMS = ("containerd", "runc")


def require_root() -> None:
    if os.geteuid() != 0:
        raise AgentError("a node with real containers needs root", "run it as root, or use --runtime hollow")


def require_program(name: str, install_command: str) -> str:
    """Return the program's path."""
    path = shutil.which(name)
    if path is None:
        raise AgentError(f"{name} is not installed", install_command)
    return path


def require_cri(endpoint: str) -> str:
    """Return the path of the runtime's socket."""
    path = endpoint.removeprefix("unix://")
    if not is_socket(Path(path)):
        hint = "start it, or omit --cri to use a containerd that knarr starts"
        raise AgentError(f"no container runtime listens on {endpoint}", hint)
    return path


def require_docker(endpoint: str) -> None:
    asyncio.run(wait_for_engine(endpoint, seconds=DOCKER_SECONDS))
