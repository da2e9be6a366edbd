"""Records what a pod has on its node: the runtime's requests, OCI specs, mounted files, cgroup values and log files.

Values that differ between two runs of the same program, such as ids, times and addresses, are replaced by constants.
"""

import base64
import hashlib
import json
import os
import re
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

from knarr.agent.host.cgroups import Cgroups
from knarr.agent.pods.observed import reported_statuses
from knarr.agent.pods.podspec import POD_UID, log_dir_name
from knarr.agent.runtime._cri import cri_pb2 as pb
from knarr.agent.runtime.cri import CriRuntime

from tests.peers.kubelet.cases.base import DATA, HOST, POD_IP, TIME

CGROUP_FILES = (
    "cpu/cpu.shares", "cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us", "memory/memory.limit_in_bytes",
    "memory/memory.memsw.limit_in_bytes", "pids/pids.max",
)  # fmt: skip
CGROUP_V2_FILES = ("cpu.weight", "cpu.max", "memory.max", "memory.swap.max", "memory.oom.group", "pids.max")
CONSTANTS = (
    (r"(?!1970|0001)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z", TIME),
    (r"10\.245\.0\.\d+", POD_IP),
    (r"kube-api-access-\w{5}", "kube-api-access"),
    (r"\.\.\d{4}_\d\d_\d\d_\d\d_\d\d_\d\d\.\w+", "..VERSION"),
    (r"/proc/\d+/ns/", "/proc/PID/ns/"),
    (r"/netns/cni-[-0-9a-f]+", "/netns/ID"),
    (r"(/pods/UID/containers/[^/\"]+)/\w+", r"\1/FILE"),
    (r"\b[0-9a-f]{64}\b", "ID"),
)


def with_constants(value: Any, names: dict[str, str]) -> Any:
    """names: what to replace before the patterns, such as the ids of containers by their names."""
    text = json.dumps(value)
    for old, new in names.items():
        text = text.replace(old, new)
    for pattern, constant in CONSTANTS:
        text = re.sub(pattern, constant, text)
    return json.loads(text)


async def sandbox_info(runtime: CriRuntime, sandbox_id: str) -> dict[str, Any]:
    """containerd's own record: the request, the OCI spec and the process id."""
    request = pb.PodSandboxStatusRequest(pod_sandbox_id=sandbox_id, verbose=True)
    return json.loads((await runtime._call("PodSandboxStatus", request)).info["info"])


async def observe(runtime: CriRuntime, pod: dict[str, Any], names: dict[str, str]) -> dict[str, Any]:
    """The newest sandbox and the newest container of each name. Adds the ids of all of them to `names`."""
    selector = {POD_UID: pod["metadata"]["uid"]}
    sandboxes = sorted(await runtime.sandboxes(selector), key=lambda sandbox: sandbox.attempt)
    containers = sorted(await runtime.containers(selector), key=lambda container: container.attempt)
    names |= {sandbox.id: f"sandbox-{sandbox.attempt}" for sandbox in sandboxes}
    names |= {container.id: f"{container.name}-{container.attempt}" for container in containers}
    for entry in reported_statuses(pod["status"]):  # The record of the previous run may be gone already.
        if last := entry["lastState"].get("terminated", {}).get("containerID"):
            names.setdefault(last.partition("://")[2], f"{entry['name']}-{entry['restartCount'] - 1}")
    result: dict[str, Any] = {"containers": {}, "runtime": {"containers": []}}
    result["runtime"]["sandboxes"] = [{"id": s.id, "attempt": s.attempt, "ready": s.ready} for s in sandboxes]
    if sandboxes:
        info = await sandbox_info(runtime, sandboxes[-1].id)
        result["sandbox"] = {"request": info["config"], "oci": _oci(info["runtimeSpec"]), "ready": sandboxes[-1].ready}
        if sandboxes[-1].ready:
            result["cgroup"] = _cgroup(info["config"]["linux"]["cgroup_parent"])
    for container in containers:
        response = await runtime._call(
            "ContainerStatus", pb.ContainerStatusRequest(container_id=container.id, verbose=True)
        )
        status, info = response.status, json.loads(response.info["info"])
        result["runtime"]["containers"].append(
            {"id": container.id, "sandbox_id": container.sandbox_id, "state": container.state.value}
            | {"name": container.name, "attempt": container.attempt, "started": bool(status.started_at)}
            | {"exit_code": status.exit_code, "reason": status.reason, "message": status.message}
            | {"image": status.image.image, "image_ref": status.image_ref}
        )
        entry = {"request": comparable_request(info["config"]), "oci": _oci(info["runtimeSpec"])}
        if status.state == pb.CONTAINER_RUNNING:
            paths = [*entry["request"]["mounts"], "/etc/resolv.conf", "/etc/hostname"]
            entry["mounts"] = _mounts(info["pid"], paths)
            entry["files"] = {path: files(Path(f"/proc/{info['pid']}/root{path}")) for path in paths}
            entry["cgroup"] = _cgroup(info["runtimeSpec"]["linux"]["cgroupsPath"])
        entry["log"] = _log(Path(status.log_path))
        result["containers"][container.name] = entry
    if (directory := DATA / "agent" / "logs" / log_dir_name(pod)).exists() and containers:
        result["log directories"] = {path.name: _permissions(path) for path in (directory, *directory.iterdir())}
    return result


def journal(case: str) -> list[str]:
    """What the containers and their hooks wrote to /host/journal, in order."""
    path = HOST / case / "journal"
    return path.read_text().splitlines() if path.exists() else []


def comparable_request(config: dict[str, Any]) -> dict[str, Any]:
    """A CRI ContainerConfig with its variables and mounts by name. kubelet gives the variables in a random order."""
    variables = {each["key"]: each.get("value", "") for each in config.get("envs", ())}
    return config | {"envs": variables, "mounts": {each["container_path"]: each for each in config.get("mounts", ())}}


def _owner(path: Path) -> tuple[int, int]:
    return path.lstat().st_uid, path.lstat().st_gid


def files(root: Path, owner: Callable[[Path], tuple[int, int]] = _owner) -> dict[str, str]:
    """Type, mode, owner and content of a file, or of a directory and all below it."""
    paths = [root]
    for parent, directories, names in os.walk(root):
        paths += (Path(parent, name) for name in (*directories, *names))
    return {str(path.relative_to(root)): _describe(path, owner(path)) for path in paths}


def _permissions(path: Path, owner: tuple[int, int] | None = None) -> str:
    uid, gid = owner or _owner(path)
    return f"{stat.filemode(path.lstat().st_mode)} {uid}:{gid}"


def _read(path: Path) -> bytes:
    if os.access(path, os.R_OK):
        return path.read_bytes()
    mode = stat.S_IMODE(path.stat().st_mode)  # 0, in a test without root
    path.chmod(0o400)
    content = path.read_bytes()
    path.chmod(mode)
    return content


def _describe(path: Path, owner: tuple[int, int]) -> str:
    permissions = _permissions(path, owner)
    if path.is_symlink():
        return f"{permissions} {path.readlink()}"
    if not path.is_file():
        return permissions
    content = _read(path).decode(errors="backslashreplace")
    if content.startswith("-----BEGIN CERTIFICATE"):
        content = "CERTIFICATE"
    elif content.startswith("eyJ"):
        claims = json.loads(base64.urlsafe_b64decode(content.split(".")[1] + "=="))
        bound = claims["kubernetes.io"]["pod"]["uid"]
        content = f"TOKEN {claims['sub']} {claims['aud']} {claims['exp'] - claims['iat']} {bound}"
    return f"{permissions} {content}"


def _oci(spec: dict[str, Any]) -> dict[str, Any]:
    spec["process"]["env"] = dict(each.partition("=")[::2] for each in spec["process"].get("env", ()))
    spec["mounts"] = {each["destination"]: each for each in spec["mounts"]}
    if profile := spec["linux"].get("seccomp"):
        spec["linux"]["seccomp"] = hashlib.sha256(json.dumps(profile).encode()).hexdigest()[:16]
    return spec


def _mounts(pid: int, paths: list[str]) -> dict[str, str]:
    """Options, propagation and file system of these mount points, as the container sees them."""
    result = {}
    for line in Path(f"/proc/{pid}/mountinfo").read_text().splitlines():
        mount, _, filesystem = line.partition(" - ")
        _, _, _, _, path, options, *tags = mount.split()
        if path in paths:
            kind, _, settings = filesystem.split()
            result[path] = " ".join([options, *(tag.partition(":")[0] for tag in tags), kind, settings])
    return result


def _cgroup(path: str) -> dict[str, str]:
    cgroups, result = Cgroups.detect(), {}
    for name in CGROUP_V2_FILES if cgroups.unified else CGROUP_FILES:
        controller, _, name = name.rpartition("/")
        if (file := cgroups.root / controller / path.lstrip("/") / name).exists():
            result[name] = file.read_text().strip()
    return result


def _log(path: Path) -> dict[str, Any]:
    if not path.exists():
        return {}
    # The two streams are written independently, so only the order within each is certain.
    lines = sorted((line.split(" ", 1)[1] for line in path.read_text().splitlines()), key=lambda line: line[:6])
    return {"path": str(path), "file": _permissions(path), "lines": [line[:100] for line in lines]}
