"""Finds the volumes that would start empty although Docker has their data on this machine.

This reads Docker's directories, because its daemon may be stopped by now, and a request could start it.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.compose.names import object_name
from knarr.compose.reader import Project

DAEMON_CONFIG: Final = Path("/etc/docker/daemon.json")
_DEFAULT_ROOTS: Final = ("/var/lib/docker", "/var/snap/docker/common/var-lib-docker")


def find(project: Project, new_claims: Collection[str]) -> dict[str, str]:
    """A warning for each new claim whose volume in Docker has files, unless a service mounts those to copy them."""
    mounts = (each for keys in project.config["services"].values() for each in keys.get("volumes") or ())
    bound = [Path(os.path.realpath(each["source"])) for each in mounts if each["type"] == "bind"]
    found = {}
    for key, declared in (project.config.get("volumes") or {}).items():
        name = (declared or {}).get("name", key)
        claim = object_name(name.removeprefix(f"{project.name}_"))
        directory = _filled_directory(name) if claim in new_claims else None
        if directory and not any(each.is_relative_to(directory) for each in bound):
            found[claim] = (
                f"it would start empty, although Docker's volume {name} has data."
                ' To copy that, see "Data from Docker" in docs/start/compose.md'
            )
    return found


def _filled_directory(name: str) -> Path | None:
    for root in _data_roots():
        directory = Path(root, "volumes", name, "_data")
        with suppress(OSError):
            if any(directory.iterdir()):
                return directory.resolve()
    return None


def _data_roots() -> Iterator[str]:
    try:
        yield str(json.loads(DAEMON_CONFIG.read_bytes())["data-root"])
    except (OSError, ValueError, LookupError, TypeError):
        yield from _DEFAULT_ROOTS
