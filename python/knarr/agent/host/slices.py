"""Cgroups as systemd slices, for runtimes with the systemd cgroup driver.

systemd rewrites a unit's cgroup files whenever it reloads, so limits are set as properties of the unit. All files are
below /run and vanish at a reboot, like the slices. See systemd.slice(5) and systemd.resource-control(5).
"""

import math
import shutil
import subprocess
import threading
from pathlib import Path

from knarr.kits.system.load import stretch
from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import exists, glob, is_dir

from ..pods.resources import QUOTA_PERIOD_US, cpu_weight
from ..runtime import Limits

SUFFIX = ".slice"
SYSTEMD_DIR = Path("/run/systemd")
SYSTEMCTL_SECONDS = 120.0
DROP_IN = b"[Unit]\nDefaultDependencies=no\n"
"""Keeps systemd from stopping the slice as soon as a shutdown begins, before its containers' preStop hooks run."""
_writing = threading.Lock()


def cgroup_path(*parts: str) -> str:
    """The cgroup of nested slices: ("a", "b-c") is /a.slice/a-b_c.slice, because a dash means nesting."""
    names = [part.replace("-", "_") for part in parts]
    return "".join(f"/{'-'.join(names[: depth + 1])}{SUFFIX}" for depth in range(len(names)))


def unit_properties(limits: Limits, pids: int | None) -> list[str]:
    # Round up, because systemd stores whole percents and the slice's quota must cover its containers' quotas.
    percent = math.ceil(100 * limits.cpu_quota / (limits.cpu_period or QUOTA_PERIOD_US))
    return [
        f"CPUWeight={cpu_weight(limits.cpu_shares)}",
        f"CPUQuota={percent}%" if percent > 0 else "CPUQuota=",
        f"MemoryMax={limits.memory or 'infinity'}",
        f"TasksMax={pids or 'infinity'}",
    ]


def start(unit: str, limits: Limits, pids: int | None) -> None:
    """Start the slice with its parents, and set its limits. Raises OSError."""
    top = unit.removesuffix(SUFFIX).partition("-")[0]
    for name in (top, f"{top}-"):  # The drop-in for "NAME-" applies to all slices inside NAME.
        file = SYSTEMD_DIR / "system" / f"{name}{SUFFIX}.d" / "knarr.conf"
        with _writing:
            if not exists(file):
                file.parent.mkdir(exist_ok=True)
                write_atomic(file, DROP_IN)
    _systemctl("start", unit)
    _systemctl("set-property", "--runtime", unit, *unit_properties(limits, pids))


def stop(unit: str) -> None:
    """Stop the slice and all units in it, and remove their settings. Raises OSError."""
    if not is_dir(SYSTEMD_DIR / "system"):
        return  # this host does not run systemd
    _systemctl("stop", unit)
    for directory in ("system", "system.control"):
        for pattern in (f"{unit}.d", f"{unit.removesuffix(SUFFIX)}-*{SUFFIX}.d"):
            for drop_ins in glob(SYSTEMD_DIR / directory, pattern):
                shutil.rmtree(drop_ins)


def _systemctl(*arguments: str) -> None:
    command = ["systemctl", *arguments]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=stretch(SYSTEMCTL_SECONDS))
    except subprocess.TimeoutExpired as error:
        raise OSError(f"`{' '.join(command)}` did not finish within {error.timeout:.0f} s") from None
    if done.returncode != 0:
        raise OSError(f"`{' '.join(command)}` failed: {done.stderr.strip()}")
