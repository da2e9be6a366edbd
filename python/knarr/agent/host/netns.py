"""The folder of network namespaces, which pods share with `ip netns`.

The first run of `ip netns` on a machine mounts the folder over itself. This hides all earlier mounts in the folder,
such as the namespaces of running pods. Removing such a pod then fails forever with "device or resource busy". To
prevent this, the agent mounts the folder in the same way before it starts any pod. If mounts are hidden nonetheless,
`remove_hidden` removes them.
"""

import errno
import re
import subprocess
from pathlib import Path

from knarr.kits.system.netns import mount_table

from .mounts import MS_BIND, MS_REC, MS_SHARED, mount, mount_id

REMOVE_TIMEOUT_SECONDS = 60.0
FOLDER = Path("/run/netns")
_BUSY_ERROR = re.compile(r"(/[^\s:]*/netns/[^\s:/]+): device or resource busy")

# The script unmounts whatever hides the file, in a private mount namespace. It can then remove the file. The kernel
# then detaches the mounts on that file in all mount namespaces.
# Source: mount_namespaces(7), "Restrictions on mount namespaces".
_REMOVE_SCRIPT = """
while umount -l "$(dirname "$1")"; do :; done 2>/dev/null
while umount -l "$1"; do :; done 2>/dev/null
rm -f "$1"
"""


def share(folder: Path = FOLDER) -> None:
    """Mount the folder as the first `ip netns` does, unless pods are mounted below it already. Raises OSError."""
    folder.mkdir(mode=0o755, parents=True, exist_ok=True)
    inside = mount_id(folder)
    if inside != mount_id(folder.parent) or any(
        row[1] == inside and row[4].startswith(f"{folder}/") for row in mount_table()
    ):
        return
    mount(str(folder), str(folder), "none", MS_BIND | MS_REC)
    mount("", str(folder), "none", MS_SHARED | MS_REC)


def hidden_file_in(message: str) -> str:
    """Return the hidden namespace file that a runtime's error names, or "" for other errors."""
    busy = _BUSY_ERROR.search(message)
    return busy[1] if busy else ""


def remove_hidden(path: str) -> None:
    """Remove a network namespace's file that is hidden by a later mount. Blocks. Raises OSError."""
    command = ["unshare", "--mount", "sh", "-c", _REMOVE_SCRIPT, "sh", path]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=REMOVE_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        raise OSError(errno.ETIMEDOUT, f"not unmounted within {REMOVE_TIMEOUT_SECONDS:g} s", path) from None
    if done.returncode != 0:
        raise OSError(errno.EBUSY, done.stderr.strip(), path)
