"""Finds the processes of a data directory, through the supervisor's state file or their command lines."""

import fcntl
import json
import os
import sys
from itertools import pairwise
from pathlib import Path

from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import notify
from knarr.kits.system.paths import socket_dir
from knarr.kits.system.process import Process, find_by_arguments, is_in_container
lazy from knarr.cluster.documents import SupervisorState

ROLES = ("server", "controllers", "agent")
STOP_SECONDS_MAX = {"server": 20.0, "controllers": 10.0, "agent": 20.0}


def knarr_command() -> list[str]:
    """The command that runs this installation. It prefers the `knarr` script, so that `ps` shows `knarr ROLE`."""
    script = os.path.join(os.path.dirname(sys.executable), "knarr")
    return [sys.executable, script] if os.path.exists(script) else [sys.executable, "-m", "knarr"]


def read_state(config: Config) -> SupervisorState:
    """Read the supervisor's state file; empty if the last supervisor stopped cleanly."""
    try:
        state = json.loads(config.paths.state.read_bytes())
    except FileNotFoundError, NotADirectoryError, IsADirectoryError, ValueError:
        return {}
    roles = state.get("roles") if isinstance(state, dict) else None
    is_valid = isinstance(roles, dict) and all(isinstance(entry, dict) for entry in roles.values())
    return state if is_valid else {}


def supervisor_of(config: Config) -> Process | None:
    """The running supervisor of this data directory, or None."""
    return Process.from_json(read_state(config).get("supervisor"))


def containerd_dir(config: Config) -> Path:
    return config.paths.agent / "containerd"


def containerd_of(config: Config) -> Process | None:
    """The node's own containerd. It survives its agent, so it may have any parent."""
    return next(iter(find_by_arguments(b"--config", os.fsencode(containerd_dir(config) / "config.toml"))), None)


def containerd_and_shims(config: Config) -> list[Process]:
    """The node's own containerd and its shims. A shim cannot be restarted without restarting its containers."""
    directory = socket_dir(containerd_dir(config), "containerd.sock.ttrpc", Path("/run"))
    return [
        *filter(None, [containerd_of(config)]),
        *find_by_arguments(b"-address", os.fsencode(directory / "containerd.sock")),
    ]


def role_process(config: Config, role: str) -> Process | None:
    """The running process of a role, or None."""
    return Process.from_json(read_state(config).get("roles", {}).get(role))


def find_by_command_line(role: str, directory: str) -> list[Process]:
    """Find the other processes that run `knarr ROLE ... --data-dir DIRECTORY`, even if the state file lacks them.

    Processes inside a system container are left out, because there the same path names a different directory.
    """
    processes = []
    for entry in filter(str.isdigit, os.listdir("/proc")):
        try:
            words = Path(f"/proc/{entry}/cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        # Match both `python knarr ROLE` and `python -m knarr ROLE`.
        ours = (
            os.path.basename(words[0]).startswith(b"python")
            and os.fsencode(role) in words[2:4]
            and (b"--data-dir", os.fsencode(directory)) in pairwise(words)
        )
        if not ours or int(entry) == os.getpid():
            continue
        if (process := Process.of(int(entry))) is not None and not is_in_container(entry):
            processes.append(process)
    return processes


def stop_unrecorded_roles(config: Config) -> None:
    """Stop the roles that a supervisor of this data directory started, but that are missing from the state file.

    That happens if the supervisor was killed before it saved the file, or if the file was lost. The caller must hold
    the directory's lock.
    """
    for name in reversed(ROLES):
        known = role_process(config, name)
        for process in find_by_command_line(name, config.data_dir):
            if process != known and process.has_environment(notify.FD_VARIABLE):
                process.end(STOP_SECONDS_MAX[name])


def try_lock(config: Config) -> int | None:
    """Try to lock the data directory. Returns the lock's descriptor, or None if another process holds the lock.

    The kernel releases the lock when its holder exits.
    """
    paths = config.paths
    paths.run.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(paths.lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return None
    return descriptor


def already_running_error(config: Config, hint: str = "check `knarr status`, or stop it with `knarr down`") -> Refusal:
    return Refusal(f"a cluster already runs in {config.data_dir}", hint)
