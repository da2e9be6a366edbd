"""Lets a pod of the busybox image run the machine's own programs, so that no registry is needed."""

import os
from pathlib import Path
from typing import Any


def mount(pod_spec: dict[str, Any], path: str, *, read_only: bool = False, **source: Any) -> None:
    """Add a volume to the pod's first container."""
    volumes = pod_spec.setdefault("volumes", [])
    name = f"added-{len(volumes)}"
    volumes.append({"name": name, **source})
    mounts = pod_spec["containers"][0].setdefault("volumeMounts", [])
    mounts.append({"name": name, "mountPath": path, "readOnly": read_only})


def add_host_programs(pod_spec: dict[str, Any], shared: Path) -> None:
    """Mount the machine's programs and libraries read-only, and the directory `shared` at /shared."""
    for path in filter(os.path.exists, ("/usr", "/lib", "/lib64")):
        mount(pod_spec, path, read_only=True, hostPath={"path": path})
    mount(pod_spec, "/shared", hostPath={"path": str(shared)})
