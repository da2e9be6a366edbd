"""Finds mistakes in a pod's volumes and mounts. The API does not reject these mistakes."""

import posixpath
import re
from collections.abc import Iterable
from typing import Final

from knarr.client.protocol import Object
from knarr.kits.objects import at

_TOKEN_PREFIX: Final = "kube-api-access-"
_USUAL_PATH: Final = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
#: Matches the errors of runc and crun about a program that does not exist.
_MISSING_PROGRAM: Final = re.compile(
    r'exec: "([^"]+)": (?:stat [^:]*: no such file|executable file not found)|executable file `([^`]+)` not found'
)
_MISSING_FILE: Final = re.compile(r"no such file|not found|can't open|cannot find|unable to access", re.IGNORECASE)
_ARGUMENTS_MAX: Final = 8  # An interpreter's script is among its first arguments.
_PATH_LENGTH_MAX: Final = 4096


def unmounted_claims(spec: Object) -> list[Object]:
    """The PersistentVolumeClaim volumes that no container uses."""
    claims = [each for each in spec.get("volumes") or () if "persistentVolumeClaim" in each]
    used = _used_volume_names(_all_containers(spec)) if claims else set()
    return [each for each in claims if each["name"] not in used]


def relative_host_paths(spec: Object, container: Object | None = None) -> list[Object]:
    """The mounted volumes whose hostPath is relative. If `container` is given, only its mounts count."""
    relative = [each for each in spec.get("volumes") or () if not (at(each, "hostPath", "path") or "/").startswith("/")]
    used = _used_volume_names([container] if container else _all_containers(spec)) if relative else set()
    return [each for each in relative if each["name"] in used]


def describe_mounts(spec: Object, container: Object) -> list[object]:
    """A container's mounts and their sources, without the names that differ among the pods of a workload."""
    mounts = [each for each in container.get("volumeMounts") or () if not each["name"].startswith(_TOKEN_PREFIX)]
    names = {each["name"] for each in mounts}
    volumes = [each for each in spec.get("volumes") or () if each["name"] in names]
    return [mounts, [each for each in volumes if "persistentVolumeClaim" not in each]]


def mount_over_program(container: Object, report: str) -> tuple[Object, str] | None:
    """Find the mount that hides a program, if the runtime reports the program as missing. Returns (mount, program)."""
    if (match := _MISSING_PROGRAM.search(report)) is None:
        return None
    program = match[1] or match[2]
    if " " in program:  # a whole command line, which has a hint of its own
        return None
    folders = [container.get("workingDir") or ""] if "/" in program else _USUAL_PATH
    mount = _mount_over(container, [posixpath.join(folder, program) for folder in folders])
    return (mount, program) if mount else None


def mount_over_argument(container: Object, logs: Iterable[str]) -> tuple[Object, str] | None:
    """Find a mount that hides a file, and return (mount, file).

    The file must be named in the container's command line, and the log must report it as missing.
    """
    complaints = [line for line in logs if _MISSING_FILE.search(line)]
    for word in [*container.get("command", ()), *container.get("args", ())][:_ARGUMENTS_MAX]:
        is_missed = "." in word and any(word in line for line in complaints)
        if is_missed and (mount := _mount_over(container, [posixpath.join(container.get("workingDir") or "", word)])):
            return mount, word
    return None


def _mount_over(container: Object, paths: Iterable[str]) -> Object | None:
    """The innermost mount that has one of these paths below it. Relative paths are ignored."""
    mounts = {posixpath.normpath(each["mountPath"]): each for each in container.get("volumeMounts") or ()}
    for path in paths:
        folder = posixpath.normpath(path)
        while folder.startswith("/") and folder.strip("/") and len(folder) <= _PATH_LENGTH_MAX:
            folder = posixpath.dirname(folder)
            if folder in mounts:
                return dict(mounts[folder])
    return None


def _all_containers(spec: Object) -> list[Object]:
    return [*spec.get("initContainers", ()), *spec["containers"]]


def _used_volume_names(containers: Iterable[Object]) -> set[str]:
    fields = ("volumeMounts", "volumeDevices")
    return {use["name"] for container in containers for field in fields for use in container.get(field) or ()}
