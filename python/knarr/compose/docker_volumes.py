"""Finds the volumes that would start empty although Docker has their data on this machine.

This reads Docker's directories instead of asking the daemon. The daemon may be stopped, and a request could start it.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from knarr.compose.names import object_name
from knarr.compose.reader import Project

DAEMON_CONFIG: Final = Path("/etc/docker/daemon.json")
_DEFAULT_ROOTS: Final = ("/var/lib/docker", "/var/snap/docker/common/var-lib-docker")
_HOW_TO_COPY: Final = 'To copy that, see "Data from Docker" in docs/start/compose.md'


def find(project: Project, new_claims: Collection[str], warn: Callable[[str], object]) -> dict[str, str]:
    """Find the new claims whose Docker volume has files. Returns a message for the user, by claim name.

    A volume is skipped if a service bind-mounts its directory, because that is how users copy the files.

    warn: is told about the volumes that this user may not read.
    """
    mounts = (each for keys in project.config["services"].values() for each in keys.get("volumes") or ())
    bound = [Path(os.path.realpath(each["source"])) for each in mounts if each["type"] == "bind"]
    found = {}
    for key, declared in (project.config.get("volumes") or {}).items():
        name = (declared or {}).get("name", key)
        claim = object_name(name.removeprefix(f"{project.name}_"))
        directory = _filled_directory(name, warn) if claim in new_claims else None
        if directory and not any(each.is_relative_to(directory) for each in bound):
            found[claim] = f"it would start empty, although Docker's volume {name} has data. {_HOW_TO_COPY}"
    return found


def _filled_directory(name: str, warn: Callable[[str], object]) -> Path | None:
    for root in _data_roots():
        directory = Path(root, "volumes", name, "_data")
        try:
            if any(directory.iterdir()):
                return directory.resolve()
        except PermissionError:
            warn(f"cannot check whether Docker's volume {name} has data, because you may not read it. {_HOW_TO_COPY}")
        except OSError:
            continue
    return None


def _data_roots() -> list[str]:
    """The data directories of the system's daemon and the user's rootless daemon. Under sudo, $SUDO_USER counts too."""
    roots = _configured_root(DAEMON_CONFIG) or [*_DEFAULT_ROOTS]
    config_home = os.environ.get("XDG_CONFIG_HOME") or "~/.config"
    data_home = os.environ.get("XDG_DATA_HOME") or "~/.local/share"
    homes = [(config_home, data_home)]
    if user := os.environ.get("SUDO_USER"):
        homes.append((f"~{user}/.config", f"~{user}/.local/share"))
    for config, data in homes:
        config_file = Path(os.path.expanduser(f"{config}/docker/daemon.json"))
        roots += _configured_root(config_file) or [os.path.expanduser(f"{data}/docker")]
    return roots


def _configured_root(config_file: Path) -> list[str]:
    try:
        return [str(json.loads(config_file.read_bytes())["data-root"])]
    except OSError, ValueError, LookupError, TypeError:
        return []
