"""The processes of this host, as `knarr status` shows them."""

from typing import TYPE_CHECKING

from knarr.cluster.config import Config
from knarr.cluster.supervision import failures
from knarr.cluster.supervision.processes import containerd_of, find_by_command_line, read_state
from knarr.kits.system.process import Process

if TYPE_CHECKING:
    from knarr.status.document import Role


def describe_roles(config: Config) -> dict[str, Role]:
    state = read_state(config)
    supervisor = Process.from_json(state.get("supervisor")) or next(
        iter(find_by_command_line("up", config.data_dir)), None
    )
    roles = {"supervisor": describe_process(supervisor, 0)}
    if supervisor and state:
        roles["supervisor"]["version"] = state.get("version", "")
        if state.get("stopping") and Process.from_json(state.get("supervisor")):
            roles["supervisor"]["stopping"] = True
    for name in config.processes:
        entry = state.get("roles", {}).get(name, {})
        recorded = Process.from_json(entry)
        roles[name] = describe_process(
            recorded or next(iter(find_by_command_line(name, config.data_dir)), None), entry.get("restarts", 0)
        )
        if recorded and not entry.get("ready"):
            roles[name]["starting"] = failures.last_log_line(config.paths.log(name))
        elif recorded:
            roles[name]["version"] = entry.get("version", "")
    if config.runtime == "cri" and config.cri is None:
        roles["containerd"] = describe_process(containerd_of(config), 0)
    return roles


def describe_process(process: Process | None, restarts: int) -> Role:
    """One role as `knarr status` shows it."""
    return {
        "pid": process.pid if process else None,
        "running": process is not None,
        "memoryBytes": process.resident_bytes() if process else 0,
        "cpuSeconds": process.cpu_seconds() if process else 0.0,
        "restarts": restarts,
    }
