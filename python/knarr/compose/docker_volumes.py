"""Finds the volumes that would start empty although Docker has their data on this machine.

This reads Docker's directories, because the daemon may be stopped, and a request could start it. The daemon is asked
only if the user may not read them.
"""

import json
import os
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Final, NamedTuple

from knarr.compose.names import object_name
from knarr.compose.reader import Project

DAEMON_CONFIG: Final = Path("/etc/docker/daemon.json")
_DEFAULT_ROOTS: Final = ("/var/lib/docker", "/var/snap/docker/common/var-lib-docker")
_DAEMON_SECONDS: Final = 30
_HOW_TO_COPY: Final = 'To copy that, see "Data from Docker" in docs/start/compose.md'


class InDocker(NamedTuple):
    """filled: a message for the user about each claim whose Docker volume has files, by claim name.

    unread: a clause about each volume that could not be checked.
    """

    filled: dict[str, str]
    unread: list[str]


def find(project: Project, new_claims: Collection[str]) -> InDocker:
    """Find the new claims whose Docker volume has files.

    A volume is skipped if a service bind-mounts its directory, because that is how users copy the files.
    """
    mounts = (each for keys in project.config["services"].values() for each in keys.get("volumes") or ())
    bound = [Path(os.path.realpath(each["source"])) for each in mounts if each["type"] == "bind"]
    found = InDocker({}, [])
    for key, declared in (project.config.get("volumes") or {}).items():
        name = (declared or {}).get("name", key)
        claim = object_name(name.removeprefix(f"{project.name}_"))
        for root in _data_roots() if claim in new_claims else ():
            directory = Path(os.path.realpath(Path(root, "volumes", name, "_data")))
            if not os.path.isdir(root) or any(each.is_relative_to(directory) for each in bound):
                continue
            try:
                if any(directory.iterdir()):
                    found.filled[claim] = (
                        f"it would start empty, although Docker's volume {name} has data. {_HOW_TO_COPY}"
                    )
            except FileNotFoundError, NotADirectoryError:
                continue
            except OSError as error:
                if not _daemon_lacks(name):
                    found.unread.append(f"whether Docker's volume {name} has data: {directory}: {error.strerror}")
    return found


def _daemon_lacks(name: str) -> bool:
    """Whether Docker's daemon says that it has no such volume. False if it cannot be asked."""
    try:
        listed = subprocess.run(
            ["docker", "volume", "ls", "--quiet"], capture_output=True, text=True, check=True, timeout=_DAEMON_SECONDS
        )
    except OSError, subprocess.SubprocessError:
        return False
    return name not in listed.stdout.split()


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
