"""One suite for every Runtime. Goal: an implementation fulfils the protocol `knarr.agent.runtime.Runtime`. Method:
the life cycle of a sandbox and its container, with each call repeated if the protocol says that this is harmless."""

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from knarr.agent.runtime import (
    ContainerSpec,
    ContainerState,
    Mount,
    Runtime,
    RuntimeCallError,
    SandboxSpec,
    Security,
)
from knarr.agent.runtime.cri_commands import CommandFinder
from knarr.agent.runtime.hollow import HollowRuntime

from deploy.images.build import shared_libraries
from tests.cluster.agent.node import own_containerd, own_docker
from tests.support.polling import DEADLINE_SECONDS, until

LABELS = {"knarr.dev/test": "suite"}


@pytest.fixture(params=["hollow", "cri", "docker"])
async def runtime(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Runtime]:
    if request.param == "hollow":
        yield HollowRuntime("10.1.0.0/24")
        return
    async with own_containerd(tmp_path) if request.param == "cri" else own_docker(tmp_path) as made:
        yield made


def sandbox(tmp_path: Path, attempt: int = 0) -> SandboxSpec:
    logs = tmp_path / "logs"
    (logs / "c").mkdir(parents=True, exist_ok=True)
    return SandboxSpec(
        "p",
        "default",
        "uid-1",
        attempt,
        hostname="p",
        log_directory=str(logs),
        labels={**LABELS, "attempt": str(attempt)},
    )


def container(image: str, attempt: int = 0) -> ContainerSpec:
    return ContainerSpec(
        "c",
        attempt,
        image,
        image_name="knarr.dev/busybox:1",
        command=("sleep", "1000"),
        log_path="c/0.log",
        labels=LABELS,
    )


async def image_of(runtime: Runtime) -> str:
    image = await runtime.image("knarr.dev/busybox:1")
    assert image is not None
    return image.id


async def test_the_life_of_a_pod(runtime: Runtime, tmp_path: Path) -> None:
    info = await runtime.info()
    assert info.ready and info.network_ready and info.name
    spec = sandbox(tmp_path)
    sid = await runtime.run_sandbox(spec)
    seen = await runtime.sandbox(sid)
    assert seen.ready and seen.ips and (seen.uid, seen.attempt) == ("uid-1", 0)
    assert [s.id for s in await runtime.sandboxes(LABELS)] == [sid]
    assert await runtime.sandboxes({"knarr.dev/test": "other"}) == []

    cid = await runtime.create_container(sid, container(await image_of(runtime)), spec)
    assert (await runtime.container(cid)).state is ContainerState.CREATED
    await runtime.start_container(cid)
    running = await runtime.container(cid)
    assert running.state is ContainerState.RUNNING and running.started_at > 0
    assert [(c.id, c.sandbox_id) for c in await runtime.containers(LABELS)] == [(cid, sid)]
    assert (await runtime.exec_sync(cid, ["true"], 120)).code == 0
    assert [s.id for s in await runtime.stats()] == [cid]

    await runtime.stop_container(cid, 0)
    stopped = await runtime.container(cid)
    assert stopped.state is ContainerState.EXITED and stopped.finished_at >= stopped.started_at
    await runtime.stop_container(cid, 0)

    await runtime.stop_sandbox(sid)
    await runtime.stop_sandbox(sid)
    assert not (await runtime.sandbox(sid)).ready
    with pytest.raises(RuntimeCallError):  # containerd 2 creates it, and only refuses to start it
        await runtime.start_container(await runtime.create_container(sid, container(await image_of(runtime), 1), spec))
    await runtime.remove_sandbox(sid)
    await runtime.remove_sandbox(sid)
    assert await runtime.containers(LABELS) == [] and await runtime.sandboxes(LABELS) == []


async def first_event(runtime: Runtime) -> str:
    async for container_id in runtime.events():
        return container_id
    raise AssertionError("this runtime tells no events")


async def test_the_exit_of_a_container_is_an_event(runtime: Runtime, tmp_path: Path) -> None:
    """No runtime confirms a subscription, so containers exit one after another until an event arrives."""
    spec, stopped = sandbox(tmp_path), []
    sid = await runtime.run_sandbox(spec)
    event = asyncio.create_task(first_event(runtime))
    async with asyncio.timeout(DEADLINE_SECONDS):
        while not event.done():
            cid = await runtime.create_container(sid, container(await image_of(runtime), len(stopped)), spec)
            await runtime.start_container(cid)
            await runtime.stop_container(cid, 0)
            stopped.append(cid)
            await asyncio.wait([event], timeout=5)
    await runtime.stop_sandbox(sid)
    await runtime.remove_sandbox(sid)
    assert event.result() in stopped


async def test_what_is_not_there(runtime: Runtime) -> None:
    for call in (runtime.container("0" * 32), runtime.sandbox("0" * 32)):
        with pytest.raises(RuntimeCallError) as caught:
            await call
        assert caught.value.not_found
    await runtime.stop_container("0" * 32, 0)
    await runtime.remove_container("0" * 32)
    await runtime.stop_sandbox("0" * 32)


async def test_stopping_the_sandbox_ends_its_containers(runtime: Runtime, tmp_path: Path) -> None:
    spec = sandbox(tmp_path)
    sid = await runtime.run_sandbox(spec)
    cid = await runtime.create_container(sid, container(await image_of(runtime)), spec)
    await runtime.start_container(cid)
    with pytest.raises(RuntimeCallError):
        await runtime.run_sandbox(spec)
    await runtime.stop_sandbox(sid)
    assert (await runtime.container(cid)).state is ContainerState.EXITED
    await runtime.remove_sandbox(sid)


def postgres_programs() -> Path:
    if not (found := list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))):
        pytest.skip("Debian's package postgresql is not installed")
    return max(found).parent


def postgres(image: str) -> ContainerSpec:
    """Debian's PostgreSQL as the first process. Its files are mounted, because its libraries make a large image."""
    script = (
        "initdb --no-sync --no-locale --auth=trust --username=postgres /tmp/data >/dev/null"
        " && exec postgres -D /tmp/data -k /tmp -c listen_addresses= -c fsync=off"
    )
    programs = postgres_programs()
    libraries = {each for name in ("postgres", "initdb", "psql") for each in shared_libraries(programs / name)}
    paths = (programs.parent, "/usr/share/postgresql", "/usr/share/zoneinfo", *libraries)
    return replace(
        container(image),
        command=("sh", "-c", script),
        env=(
            ("PATH", f"{programs}:/bin"),
            ("LD_LIBRARY_PATH", ":".join({str(each.parent) for each in libraries})),
            ("PGHOST", "/tmp"),
            ("PGUSER", "postgres"),
        ),
        mounts=tuple(Mount(str(path), str(path), readonly=True) for path in paths),
        security=Security(user=65534, group=65534),
    )


HANGING_SCRIPTS = (
    "psql -c 'select pg_sleep(3001)'; exit 0",
    "sh -c 'sleep 3002 | cat; exit 2' >/dev/null 2>&1; exit 2",
    "until pg_isready -p 3003; do :; done",
    "(sleep 3004 &); sleep 3005 & wait",
)


@pytest.mark.parametrize(
    ("runtime", "has_events"), [("cri", True), ("cri", False), ("docker", False)], indirect=["runtime"]
)
async def test_commands_that_are_given_up_end_without_crashing_postgres(runtime, has_events, tmp_path, monkeypatch):
    """Without containerd's events, the CRI runtime stands for another one. What an earlier command has left stays."""

    async def output(script: str) -> bytes:
        return (await runtime.exec_sync(cid, ["sh", "-c", script], 0)).stdout

    async def only_the_earlier_child_is_left() -> bool:
        assert re.findall(rb"\b300\d\b", await output("cat /proc/[0-9]*/cmdline")) == [b"3000"]
        return True

    if not has_events:
        monkeypatch.setattr(CommandFinder, "_follow_events", AsyncMock())
    spec = sandbox(tmp_path)
    cid = await runtime.create_container(await runtime.run_sandbox(spec), postgres(await image_of(runtime)), spec)
    await runtime.start_container(cid)
    checkpointer = "psql -Atc \"select pid from pg_stat_activity where backend_type = 'checkpointer'\""
    before = await until(lambda: output(checkpointer))
    await output("sleep 3000 >/dev/null 2>&1 &")

    scripts = [*HANGING_SCRIPTS, *["sleep 3006 &"] * has_events]
    calls = [runtime.exec_sync(cid, ["sh", "-c", script], 1) for script in scripts]
    for error in await asyncio.gather(*calls, return_exceptions=True):
        assert isinstance(error, RuntimeCallError) and error.timed_out, error
    await until(only_the_earlier_child_is_left)

    hook = asyncio.create_task(output("touch /tmp/hook; sh -c 'sleep 3007; exit 2'; exit 2"))
    await until(lambda: output("ls /tmp/hook"))
    hook.cancel()
    await until(only_the_earlier_child_is_left)
    assert await output(checkpointer) == before, (tmp_path / "logs/c/0.log").read_text()
