"""Applies the cgroup v2 settings that Docker's API has no field for, such as memory.oom.group."""

from collections.abc import Mapping
from pathlib import Path

from knarr.kits.system.presence import exists

from .. import RuntimeCallError


def apply_unified(container_id: str, pid: int, settings: Mapping[str, str], root: Path = Path("/")) -> None:
    """Write the settings into a container's cgroup, unless the container has ended. Raises RuntimeCallError."""
    group = _cgroup_of(container_id, pid, root)
    if group is None:
        return
    for name, value in settings.items():
        try:
            (group / name).write_text(value)
        except OSError as error:
            if exists(group):
                raise RuntimeCallError(f"cannot set {name} in {group}: {error.strerror}") from None


def _cgroup_of(container_id: str, pid: int, root: Path) -> Path | None:
    """Find the container's cgroup by the container id. The pid alone is not enough: the process may be in a child
    cgroup, or the pid may have been reused."""
    try:
        lines = (root / f"proc/{pid}/cgroup").read_text().splitlines()
    except FileNotFoundError, ProcessLookupError:
        return None
    path = next((line.removeprefix("0::/") for line in lines if line.startswith("0::/")), "")
    group = root / "sys/fs/cgroup" / path
    return next((each for each in (*reversed(group.parents), group) if container_id in each.name), None)
