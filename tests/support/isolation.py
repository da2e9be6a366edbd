"""Runs a test's clusters in namespaces of their own, so that one kill removes their processes, mounts and networks."""

import atexit
import os
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from tests.support.polling import eventually

CGROUPS = Path("/sys/fs/cgroup")
# No packet leaves these namespaces, and no process outlives them. The shell is the first process, and reaps orphans.
ISOLATED = (
    "setpriv", "--pdeathsig=KILL", "unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child",
    "sh", "-c", 'ip link set lo up && "$@"; exit $?', "sh",
)  # fmt: skip


def mount_private_directories() -> None:
    """Call it in the namespaces. Another cluster's `down` cannot see these pods, and would delete their results."""
    for directory in ("/run", "/var/lib/cni"):
        Path(directory).mkdir(exist_ok=True)
        # `down` also removes an empty /var/lib/cni, which would detach this mount. So keep something below the mount.
        anchor = Path(tempfile.mkdtemp(prefix="knarr-test-", dir=directory))
        atexit.register(os.rmdir, anchor.name, dir_fd=os.open(directory, os.O_RDONLY))
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=True)


def cgroups_below(names: set[str]) -> list[str]:
    """The paths of the cgroups with these names and of all below them, children first."""
    return [base for base, _, _ in os.walk(CGROUPS, topdown=False) if names.intersection(Path(base).parts)]


def remove_cgroups(names: set[str]) -> None:
    """Remove the empty cgroups of pods, which the namespaces do not take with them."""
    for cgroup in cgroups_below(names):
        eventually(lambda cgroup=cgroup: _is_removed(cgroup))  # after a kill, its processes may still be ending


def _is_removed(cgroup: str) -> bool:
    with suppress(OSError):
        os.rmdir(cgroup)
    return not os.path.exists(cgroup)
