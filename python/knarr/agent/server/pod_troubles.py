"""Looks inside running pods, on request; see conventions/container_troubles.py.

A mount can hang for ever. So each pod is examined in a thread that can be abandoned. Only one thread at a time examines
a pod.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from knarr.conventions.container_troubles import Trouble

from ..host.cgroups import Cgroups
from ..pods.podspec import every_container
from ..pods.resources import is_sidecar
from ..runtime import Container, ContainerState
from ..volumes.source import VolumeSource
from .container_mounts import NetworkCheck, RunningContainer, VolumeMount, examine
from .killed_processes import examine_kills
from .stray_data import find_stray_data, find_unkept_data

if TYPE_CHECKING:
    from ..pods import v1

WAIT_SECONDS: Final = 2.0  # The API server waits 5 seconds for all facts.
HANGING_SECONDS: Final = 30.0
_MOUNTS_MAX: Final = 64  # the most mounts per container
_PIDS_MARGIN: Final = 2  # A program often exits after a failed fork, so usage may be just below the limit.
_SHARED_MEMORY: Final = VolumeMount("/dev/shm", VolumeSource(has_own_space=True))


class Subject(NamedTuple):
    """A pod to examine. sources: the sources of its volumes, by volume name."""

    pod: v1.Pod
    cgroup: str
    containers: Sequence[Container]
    sources: Mapping[str, VolumeSource]


class _Examination(NamedTuple):
    thread: threading.Thread
    began: float
    # The thread appends each trouble at once. So if a mount hangs, the troubles found until then are still reported.
    troubles: list[Trouble]


class PodTroubles:
    def __init__(self, find: Callable[[Subject], Iterator[Trouble]]) -> None:
        self._find = find
        self._running: dict[str, _Examination] = {}

    async def read(self, subjects: Sequence[Subject]) -> dict[str, list[Trouble]]:
        """The troubles of each pod, by uid."""
        self._running = {uid: each for uid, each in self._running.items() if each.thread.is_alive()}
        examinations = {}
        for subject in subjects:
            uid = subject.pod["metadata"]["uid"]
            examinations[uid] = self._running[uid] = self._running.get(uid) or self._begin(subject)
            await asyncio.sleep(0)
        if examinations:
            await asyncio.to_thread(_wait, list(examinations.values()))
        return {uid: _result(each) for uid, each in examinations.items()}

    def _begin(self, subject: Subject) -> _Examination:
        troubles: list[Trouble] = []
        thread = threading.Thread(target=troubles.extend, args=[self._find(subject)], name="pod-troubles", daemon=True)
        thread.start()
        return _Examination(thread, time.monotonic(), troubles)


def _wait(examinations: Sequence[_Examination]) -> None:
    for each in examinations:
        each.thread.join(max(each.began + WAIT_SECONDS - time.monotonic(), 0))


def _result(examination: _Examination) -> list[Trouble]:
    if not examination.thread.is_alive():
        return examination.troubles
    is_hanging = time.monotonic() - examination.began >= HANGING_SECONDS
    return [*examination.troubles, Trouble("hanging" if is_hanging else "slow")]


def find_troubles(
    cgroups: Cgroups, data_dir: Path, subject: Subject, check_network: NetworkCheck | None = None
) -> Iterator[Trouble]:
    """Examine one pod. Blocks, perhaps for ever."""
    if limit := cgroups.reached_process_limit(subject.cgroup, _PIDS_MARGIN):
        yield Trouble("no-pids", detail=str(limit))
    if subject.pod["spec"].get("runtimeClassName"):  # With gVisor or Kata, the host sees only the sandbox's processes.
        return
    specs = {each["name"]: each for each in every_container(subject.pod)}
    unwritable = []
    examined = []
    for container in subject.containers:
        if container.state is not ContainerState.RUNNING or container.name not in specs:
            continue
        processes = [Path(f"/proc/{pid}") for pid in cgroups.container_members(f"{subject.cgroup}/{container.id}")]
        mounts = _mounts_of(specs[container.name], subject.sources)
        running = RunningContainer(container.name, processes, container.started_at / 1e9, mounts)
        if not processes:
            continue
        examined.append(running)
        if cgroups.oom_kills(f"{subject.cgroup}/{container.id}"):
            state, victim = examine_kills(container.id, processes)
            yield Trouble(state, container.name, detail=victim)
        with suppress(OSError):  # The container has ended.
            for trouble in examine(running, os.stat(data_dir).st_dev):
                if trouble.state in ("unwritable", "unwritable-empty"):
                    unwritable.append(trouble)
                else:
                    yield trouble
        if stray := find_stray_data(running, _writable_claims(specs[container.name], subject.sources)):
            yield stray
    yield from without_written_claims(subject, unwritable)
    if check_network and examined:
        yield from check_network(examined)
    initial = {each["name"] for each in subject.pod["spec"].get("initContainers") or () if not is_sidecar(each)}
    prepared = max((each.finished_at for each in subject.containers if each.name in initial), default=0) / 1e9
    for running in (each for each in examined if each.name not in initial):
        yield from find_unkept_data(running, _unkept_paths(subject.pod, specs[running.name]), prepared)


def _unkept_paths(pod: v1.Pod, container: v1.Container) -> list[str]:
    """The paths where the container can write to a volume that is deleted with the pod."""
    unkept = {each["name"] for each in pod["spec"].get("volumes") or () if "emptyDir" in each or "ephemeral" in each}
    mounts = (each for each in container.get("volumeMounts") or () if each["name"] in unkept)
    return [os.path.normpath(f"/{each['mountPath'].lstrip('/')}") for each in mounts if not each.get("readOnly")][
        :_MOUNTS_MAX
    ]


def _writable_claims(container: v1.Container, sources: Mapping[str, VolumeSource]) -> list[tuple[str, str]]:
    mounts = (each for each in container.get("volumeMounts") or () if each["name"] in sources)
    found = [(each["mountPath"], sources[each["name"]].claim) for each in mounts if not each.get("readOnly")]
    return [(path, claim) for path, claim in found if claim][:_MOUNTS_MAX]


def without_written_claims(subject: Subject, unwritable: Sequence[Trouble]) -> Iterator[Trouble]:
    """Filter `unwritable`: drop a trouble if the pod can write to the same claim through another mount."""
    spec = subject.pod["spec"]
    failing = {(each.container, each.path) for each in unwritable}
    written = {
        subject.sources[mount["name"]].claim
        for container in (*filter(is_sidecar, spec.get("initContainers") or ()), *spec["containers"])
        for mount in container.get("volumeMounts") or ()
        if mount["name"] in subject.sources and not mount.get("readOnly")
        if (container["name"], mount["mountPath"]) not in failing
    }
    return (each for each in unwritable if each.claim not in written)


def _mounts_of(container: v1.Container, sources: Mapping[str, VolumeSource]) -> list[VolumeMount]:
    listed = container.get("volumeMounts") or ()
    mounts = [] if any(each["mountPath"].rstrip("/") == _SHARED_MEMORY.path for each in listed) else [_SHARED_MEMORY]
    for mount in listed:
        if (source := sources.get(mount["name"])) is None:
            continue
        if source.host_path:
            host_path = None if mount.get("subPathExpr") else source.host_path / (mount.get("subPath") or "")
            source = source._replace(host_path=host_path)
        mounts.append(VolumeMount(mount["mountPath"], source))
    return mounts[:_MOUNTS_MAX]
