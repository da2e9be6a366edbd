"""Runs `knarr compose` with Docker Compose's program on the PATH."""

import atexit
import os
import shlex
import shutil
import tempfile
from functools import cache
from pathlib import Path

from tests.support.clusters import KNARR, Done, run
from tests.support.programs import printed_path, program

#: Debian 13's release, whose `config` prints another form than the pinned one.
OLDEST = "2.26.1"
# knarr prefers `docker compose`, which would be this machine's plugin.
DOCKER = """#!/bin/sh
[ "$1" != compose ] || { shift && exec %s "$@"; }
exec %s "$@"
"""


@cache
def search_path(version: str = "") -> str:
    """A PATH with the pinned Docker Compose, or with this version of it."""
    compose = printed_path("tests/programs/get.sh", "docker-compose", version) if version else program("docker-compose")
    directories = [str(compose.parent), os.environ["PATH"]]
    if docker := shutil.which("docker"):
        directory = Path(tempfile.mkdtemp(prefix="compose-"))
        atexit.register(shutil.rmtree, directory, ignore_errors=True)
        (directory / "docker").write_text(DOCKER % (shlex.quote(str(compose)), shlex.quote(docker)))
        (directory / "docker").chmod(0o755)
        directories.insert(0, str(directory))
    return os.pathsep.join(directories)


def write_files(directory: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


def knarr_compose(directory: Path, *arguments: str, prefix: tuple[str, ...] = (), **environment: str) -> Done:
    command = ("env", f"--chdir={directory}", KNARR, "compose", *arguments)
    return run(*prefix, *command, stdin="", timeout=600, **({"PATH": search_path()} | environment))
