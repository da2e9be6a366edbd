"""Runs `knarr compose` with Docker Compose's program on the PATH."""

from __future__ import annotations

import os
from pathlib import Path

from tests.support.clusters import KNARR, Done, run
from tests.support.programs import program


def search_path() -> str:
    return os.pathsep.join([str(program("docker-compose").parent), os.environ["PATH"]])


def write_files(directory: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


def knarr_compose(directory: Path, *arguments: str, prefix: tuple[str, ...] = (), **environment: str) -> Done:
    command = ("env", f"--chdir={directory}", KNARR, "compose", *arguments)
    return run(*prefix, *command, timeout=600, PATH=search_path(), **environment)
