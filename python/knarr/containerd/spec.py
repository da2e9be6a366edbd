"""Builds a container's OCI runtime specification for runc. Does no I/O.

Source: OCI runtime specification 1.0, config.md and config-linux.md.
"""

from collections.abc import Mapping, Sequence
from typing import Any

TYPE = "types.containerd.io/opencontainers/runtime-spec/1/Spec"
PROCESS_TYPE = "types.containerd.io/opencontainers/runtime-spec/1/Process"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
CAPABILITIES = [
    f"CAP_{name}"
    for name in (
        "CHOWN",
        "DAC_OVERRIDE",
        "FSETID",
        "FOWNER",
        "MKNOD",
        "NET_RAW",
        "SETGID",
        "SETUID",
        "SETFCAP",
        "SETPCAP",
        "NET_BIND_SERVICE",
        "SYS_CHROOT",
        "KILL",
        "AUDIT_WRITE",
    )
]
"""The capabilities that container engines grant by default."""
MASKED = ("acpi", "kcore", "keys", "latency_stats", "timer_list", "timer_stats", "sched_debug", "scsi")
READONLY = ("bus", "fs", "irq", "sys", "sysrq-trigger")


def build_process(config: Mapping[str, Any], command: Sequence[str], env: Mapping[str, str]) -> Any:
    """Build the `process` section from an image's configuration. `command` overrides the image's command. Raises
    ValueError if the user is not numeric, because only the container's /etc/passwd could resolve the name."""
    arguments = list(command) or [*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ())]
    user, _, group = str(config.get("User") or "0").partition(":")
    if not user.isdecimal() or not (group or "0").isdecimal():
        raise ValueError(f"the image's user {config['User']} is a name; set process.user in the specification")
    own = {line.partition("=")[0] for line in (PATH, *(config.get("Env") or ()))} & env.keys()
    variables = [line for line in config.get("Env") or (PATH,) if line.partition("=")[0] not in own]
    capabilities = {kind: CAPABILITIES for kind in ("bounding", "effective", "permitted")}
    return {
        "terminal": False,
        "user": {"uid": int(user), "gid": int(group or 0)},
        "args": arguments,
        "env": [*variables, *(f"{name}={value}" for name, value in env.items())],
        "cwd": config.get("WorkingDir") or "/",
        "capabilities": capabilities,
        "rlimits": [{"type": "RLIMIT_NOFILE", "hard": 1024, "soft": 1024}],
        "noNewPrivileges": True,
    }


def build_runtime_spec(process: Any, cgroup: str, hostname: str, binds: Mapping[str, str], host_network: bool) -> Any:
    """Build the runtime specification. `binds` maps container paths to host paths."""
    namespaces = ["pid", "ipc", "uts", "mount", *(() if host_network else ("network",))]
    if host_network:
        binds = {"/etc/hosts": "/etc/hosts", "/etc/resolv.conf": "/etc/resolv.conf", **binds}
    return {
        "ociVersion": "1.0.2",
        "process": process,
        "root": {"path": "rootfs"},
        "hostname": hostname,
        "mounts": [
            _mount_entry("/proc", "proc", "nosuid", "noexec", "nodev"),
            _mount_entry("/dev", "tmpfs", "nosuid", "strictatime", "mode=755", "size=65536k"),
            _mount_entry(
                "/dev/pts", "devpts", "nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"
            ),
            _mount_entry("/dev/shm", "tmpfs", "nosuid", "noexec", "nodev", "mode=1777", "size=65536k"),
            _mount_entry("/dev/mqueue", "mqueue", "nosuid", "noexec", "nodev"),
            _mount_entry("/sys", "sysfs", "nosuid", "noexec", "nodev", "ro"),
            _mount_entry("/run", "tmpfs", "nosuid", "strictatime", "mode=755", "size=65536k"),
            *(
                {"destination": inside, "type": "bind", "source": outside, "options": ["rbind", "rw"]}
                for inside, outside in binds.items()
            ),
        ],
        "linux": {
            "cgroupsPath": cgroup,
            "namespaces": [{"type": kind} for kind in namespaces],
            "resources": {"devices": [{"allow": False, "access": "rwm"}]},
            "maskedPaths": [*(f"/proc/{name}" for name in MASKED), "/sys/firmware"],
            "readonlyPaths": [f"/proc/{name}" for name in READONLY],
        },
    }


def _mount_entry(where: str, kind: str, *options: str) -> Any:
    source = kind if kind in ("proc", "sysfs", "devpts", "mqueue") else "tmpfs"
    return {"destination": where, "type": kind, "source": source, "options": list(options)}
