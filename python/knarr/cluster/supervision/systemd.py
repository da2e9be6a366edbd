"""Controls systemd through systemctl. For root that needs neither D-Bus nor logind.

On a host without systemd, there is no unit and never a shutdown.
"""

import os
import re
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from knarr.cluster.refusal import Refusal
from knarr.kits.system.paths import sync_directory, write_atomic
from knarr.kits.system.presence import exists, is_dir
from knarr.kits.system.process import Process

UNIT_NAME = "knarr.service"
RUNTIME_UNITS = Path("/run/systemd/system")  # exists if systemd is the init system: sd_booted(3)
ENABLED_UNITS = Path("/etc/systemd/system/multi-user.target.wants")
CGROUP_ROOTS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified"), Path("/sys/fs/cgroup/systemd"))
CONTAINER_SCOPES = ("cri-containerd-.scope", "crio-.scope", "docker-.scope")  # systemd matches these names as prefixes
SYSTEMCTL_SECONDS_MAX = 900.0  # a job may take as long as the unit's TimeoutStopSec


@dataclass(frozen=True, slots=True)
class Unit:
    """A service that runs the supervisor. The methods raise Refusal if systemctl fails."""

    name: str

    def show(self, setting: str) -> str:
        return _systemctl("show", "--value", f"--property={setting}", self.name)

    def main_process(self) -> Process | None:
        return Process.of(int(self.show("MainPID") or 0))

    def restart(self) -> None:
        _systemctl("restart", self.name)

    def stop(self) -> None:
        _systemctl("stop", self.name)

    def set_enabled(self, enabled: bool) -> bool:
        """Enable or disable the start at boot. Returns whether that changed anything."""
        if (self.show("UnitFileState") == "enabled") == enabled:
            return False
        _systemctl("enable" if enabled else "disable", self.name)
        with suppress(FileNotFoundError):
            sync_directory(ENABLED_UNITS)
        return True

    def stop_before_containers(self) -> None:
        """Make systemd leave containers alone at shutdown until this unit has stopped. Raises OSError too.

        With the `systemd` cgroup driver, each container is a scope, and systemd stops a scope together with its slice.
        Without this ordering, systemd would send SIGTERM to all of a container's processes before preStop hooks run.
        """
        paths = [RUNTIME_UNITS / f"{scope}.d" / f"{self.name}.conf" for scope in CONTAINER_SCOPES]
        if all(exists(path) for path in paths):
            return
        for path in paths:
            path.parent.mkdir(exist_ok=True)
            write_atomic(path, f"[Unit]\nBefore={self.name}\n".encode(), durable=False)
        _systemctl("daemon-reload")


def is_available() -> bool:
    """Whether systemd runs this host, and this process may control it."""
    return os.geteuid() == 0 and is_dir(RUNTIME_UNITS)


def can_start_here() -> bool:
    """Whether a unit would run in the network namespace of this process."""
    try:
        return is_available() and os.path.samefile("/proc/1/ns/net", "/proc/self/ns/net")
    except PermissionError:
        return False


def installed_unit(data_dir: str) -> Unit | None:
    """knarr.service, if it runs this data directory. Raises Refusal."""
    unit = Unit(UNIT_NAME)
    # systemctl prints: { path=PROGRAM ; argv[]=WORD WORD ... ; ignore_errors=no ... }
    pattern = rf" --data-dir[ =]{re.escape(data_dir.replace('$', '$$'))} (;|--)"
    return unit if is_available() and re.search(pattern, unit.show("ExecStart")) else None


def unit_of(process: Process | None) -> Unit | None:
    """The service that has `process` as its main process. The service may have any name. Raises Refusal."""
    if process is None or not is_available():
        return None
    unit = Unit(os.path.basename(cgroup_of(process.pid)))
    return unit if unit.name.endswith(".service") and unit.main_process() == process else None


def cgroup_of(pid: int) -> str:
    """The cgroup by which systemd assigns a process to a unit; "" if the process has ended."""
    try:
        lines = Path(f"/proc/{pid}/cgroup").read_text().splitlines()
    except OSError:
        return ""
    paths = dict(line.split(":", 2)[1:] for line in lines)
    return paths.get("name=systemd") or paths.get("", "")


def move_to_own_cgroup(processes: Iterable[Process]) -> None:
    """Move processes into the calling process's unit. Raises OSError."""
    own = cgroup_of(os.getpid())
    files = [file for root in CGROUP_ROOTS if exists(file := root / own.lstrip("/") / "cgroup.procs")]
    for process in processes:
        if cgroup_of(process.pid) != own:
            for file in files:
                with suppress(ProcessLookupError):
                    file.write_text(str(process.pid))


def is_shutting_down() -> bool:
    """Whether the machine is about to power off or reboot. Raises Refusal."""
    return is_available() and _systemctl("is-system-running", check=False) == "stopping"


def _systemctl(*arguments: str, check: bool = True) -> str:
    words = ["systemctl", *arguments]
    try:
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=SYSTEMCTL_SECONDS_MAX, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as cause:
        raise Refusal(f"`{' '.join(words)}` failed: {cause}", "see `systemctl list-jobs`") from None
    if check and done.returncode:
        raise Refusal(f"`{' '.join(words)}` failed: {' '.join(done.stderr.split())}", "see `journalctl -e`")
    return done.stdout.strip()
