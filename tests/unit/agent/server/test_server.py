"""Goal: a log request returns the log of the same container as in Kubernetes, or the same error. Method: a pod as a
value, and real log files."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.podspec import AGENT_LABEL, NodeFacts
from knarr.agent.runtime import Container, ContainerSpec, ContainerState, SandboxSpec
from knarr.agent.runtime.hollow import HollowRuntime
from knarr.agent.server.handlers import Handlers, Response, StreamResponse
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

RUNNING = {"running": {}}
EXITED = ContainerState.EXITED


def ended(attempt: int) -> dict[str, Any]:
    return {"terminated": {"containerID": f"containerd://c{attempt}"}}


def waiting(reason: str) -> dict[str, Any]:
    return {"waiting": {"reason": reason}}


@pytest.mark.parametrize(
    ("states", "state", "last", "now", "before"),
    [
        ((ContainerState.RUNNING,), RUNNING, {}, "0", "previous terminated"),
        ((EXITED, ContainerState.RUNNING), RUNNING, ended(0), "1", "0"),
        # A terminated container that waits for its restart is the latest one, whichever way it is requested.
        ((EXITED, EXITED), waiting("CrashLoopBackOff"), ended(1), "1", "1"),
        ((EXITED,), ended(0), {}, "0", "previous terminated"),
        ((), waiting("ErrImagePull"), {}, "is waiting to start: image can't be pulled", "previous terminated"),
        ((), waiting("ImagePullBackOff"), {}, "is waiting to start: trying and failing to pull image", "previous"),
        ((), waiting("PodInitializing"), {}, "is waiting to start: PodInitializing", "previous terminated"),
    ],
)
async def test_which_container_s_log(
    tmp_path: Path,
    states: tuple[ContainerState, ...],
    state: dict[str, Any],
    last: dict[str, Any],
    now: str,
    before: str,
) -> None:
    pod = {
        "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
        "spec": {"containers": [{"name": "c"}]},
        "status": {"containerStatuses": [{"name": "c", "state": state, "lastState": last}]},
    }
    containers = {f"c{n}": Container(f"c{n}", "s", "c", n, each, n) for n, each in enumerate(states)}
    folder = tmp_path / "ns_p_u" / "c"
    folder.mkdir(parents=True)
    for number in range(len(states)):
        (folder / f"{number}.log").write_text(f"2026-01-01T00:00:00.000000000Z stdout F {number}\n")
    facts = NodeFacts("i", "n", ("10.9.9.9",), 1 << 30, tmp_path, tmp_path)
    view = SimpleNamespace(pod=pod, sandboxes={}, containers=containers)
    nothing = cast(Any, None)
    handlers = Handlers(nothing, lambda: facts, lambda: [cast(Any, view)], nothing, nothing, tmp_path / "volumes")
    for previous, expected in (("false", now), ("true", before)):
        answer = await handlers.handle("GET", "/containerLogs/ns/p/c", {"previous": [previous]})
        if isinstance(answer, StreamResponse):
            assert b"".join([piece async for piece in answer.chunks]) == expected.encode() + b"\n"
        else:
            assert isinstance(answer, Response) and answer.code == 400
            assert expected in answer.body.decode()


@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
async def test_the_newest_pod_of_a_name_is_meant(tmp_path: Path, order: tuple[int, int]) -> None:
    def view(second: int) -> SimpleNamespace:
        created = f"2026-01-01T00:00:0{second}Z"
        meta = {"name": "p", "namespace": "ns", "uid": str(second), "creationTimestamp": created}
        return SimpleNamespace(pod={"metadata": meta, "spec": {"containers": [{"name": f"c{second}"}]}}, containers={})

    nothing = cast(Any, None)
    pods = [cast(Any, view(second)) for second in order]
    handlers = Handlers(nothing, nothing, lambda: pods, nothing, nothing, tmp_path)
    answer = await handlers.handle("POST", "/exec/ns/p/c2", {})
    assert isinstance(answer, Response) and "is waiting to start" in answer.body.decode()


@pytest.mark.parametrize("request_line", ["DELETE /exec/ns/p/c", "POST /pods", "PUT /containerLogs/ns/p/c", "POST /"])
async def test_a_path_accepts_only_its_methods(tmp_path: Path, request_line: str) -> None:
    nothing = cast(Any, None)
    answer = await Handlers(nothing, nothing, lambda: [], nothing, nothing, tmp_path).handle(*request_line.split(), {})
    assert isinstance(answer, Response) and answer.code == 405


async def test_only_released_volumes_of_its_own_are_removed(tmp_path: Path) -> None:
    nothing = cast(Any, None)
    handlers = Handlers(nothing, nothing, lambda: [], nothing, nothing, LocalVolumes(tmp_path))
    folder = tmp_path / "volumes" / "pvc-1"
    folder.mkdir(parents=True)
    (folder / "file").write_text("x")
    (tmp_path / "other").mkdir()
    (tmp_path / "volumes" / "pvc-2").mkdir()
    handlers.read_node = AsyncMock(return_value={"metadata": {"annotations": {"released.knarr.dev/pvc-1": "true"}}})
    for name, code in (("..", 400), ("pvc-2", 403), ("pvc-1", 200), ("pvc-1", 200)):
        answer = await handlers.handle("POST", f"/volumes/{name}/remove", {})
        assert isinstance(answer, Response) and answer.code == code, name
    assert not folder.exists() and (tmp_path / "other").exists() and folder.with_name("pvc-2").exists()


@pytest.mark.parametrize(("release", "has_bin", "entries"), [("true", True, 1), ("purge", True, 0), ("true", False, 0)])
async def test_a_released_volume_goes_into_the_bin(tmp_path: Path, release: str, has_bin: bool, entries: int) -> None:
    nothing, local = cast(Any, None), LocalVolumes(tmp_path)
    read_node = AsyncMock(return_value={"metadata": {"annotations": {"released.knarr.dev/pvc-1": release}}})
    handlers = Handlers(nothing, nothing, lambda: [], nothing, nothing, local, read_node=read_node, has_bin=has_bin)
    folder = local.open(local.default / "pvc-1", Record(), was_created=False)
    await handlers.handle("POST", "/volumes/pvc-1/remove", {})
    assert not folder.exists() and len(local.bin.entries()) == entries


@pytest.mark.parametrize(("listed", "code"), [("pvc-1", 409), ("pvc-1,pvc-1@second", 200)])
async def test_a_volume_is_not_removed_by_a_cluster_that_missed_its_last_claim(tmp_path: Path, listed, code) -> None:
    nothing, local = cast(Any, None), LocalVolumes(tmp_path)
    annotations = {"released.knarr.dev/pvc-1": "purge", "knarr.dev/created-volumes": listed}
    read_node = AsyncMock(return_value={"metadata": {"annotations": annotations}})
    handlers = Handlers(nothing, nothing, lambda: [], nothing, nothing, local, read_node=read_node)
    for uid in ("first", "second", "second"):
        folder = local.open(local.default / "pvc-1", Record(claim="ns/data", claim_uid=uid), was_created=False)
    answer = await handlers.handle("POST", "/volumes/pvc-1/remove", {})
    assert isinstance(answer, Response) and answer.code == code and folder.exists() == (code == 409)


async def test_running_pods_are_those_of_the_runtime(tmp_path: Path) -> None:
    runtime = HollowRuntime()

    async def start(name: str, agent: str) -> tuple[str, list[str]]:
        spec = SandboxSpec(name, "ns", f"uid-{name}", 0, labels={AGENT_LABEL: agent})
        sandbox = await runtime.run_sandbox(spec)
        specs = [ContainerSpec(each, 0, "i", labels=spec.labels) for each in ("ends", "stays")]
        containers = [await runtime.create_container(sandbox, each, spec) for each in specs]
        for container in containers:
            await runtime.start_container(container)
        return sandbox, containers

    await runtime.stop_container((await start("runs", "own"))[1][0], 0)
    await runtime.stop_sandbox((await start("stopped", "own"))[0])
    await start("foreign", "other")
    facts, nothing = NodeFacts("own", "n", (), 1 << 30, tmp_path, tmp_path), cast(Any, None)
    answer = await Handlers(runtime, lambda: facts, list, nothing, nothing, tmp_path).handle("GET", "/runningpods/", {})
    assert isinstance(answer, Response)
    [pod] = json.loads(answer.body)["items"]
    assert pod["metadata"] == {"name": "runs", "namespace": "ns", "uid": "uid-runs"}
    assert [each["name"] for each in pod["spec"]["containers"]] == ["stays"]
