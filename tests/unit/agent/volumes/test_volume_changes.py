"""Goal: a backup notices every write to a volume, and holds and paused probes end when they should.
Method: real files, a clock of the test's own, and a probe of a runtime that only answers when it is told to."""

import asyncio
import mmap
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

from knarr.agent.pods.probing.probes import ContainerProbes, ProbePause, Target
from knarr.agent.server.access import PROXY_USER, Access, UserInfo
from knarr.volumes.disk import changes
from knarr.volumes.disk.holds import HOLD_SECONDS, Holds

from tests.support.polling import eventually, until


def test_a_file_that_is_written_through_mmap_gets_a_new_change_time(tmp_path: Path) -> None:
    (file := tmp_path / "db").write_bytes(bytes(4096))
    with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0) as memory:
        since = time.time_ns() - changes.TIME_MARGIN_NS
        memory[0] = 1
        before, seen_by_restic = changes.survey(tmp_path), file.stat()
        eventually(lambda: time.time_ns() > seen_by_restic.st_ctime_ns + 20_000_000)
        memory[0] = 2  # The page is dirty already, so the kernel does not notice this.
        assert changes.mark_changed_files(tmp_path, before, since)
    assert file.stat().st_ctime_ns > seen_by_restic.st_ctime_ns
    assert file.stat().st_mtime_ns == seen_by_restic.st_mtime_ns


def test_a_deleted_file_is_a_change_and_an_idle_volume_has_none(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    before, never = changes.survey(tmp_path), 1 << 62
    assert not changes.mark_changed_files(tmp_path, before, never)
    (tmp_path / "file").unlink()
    assert changes.mark_changed_files(tmp_path, before, never)


def test_a_hold_that_has_lapsed_gets_a_new_token() -> None:
    now = [0.0]
    holds = Holds(lambda: now[0])
    token = holds.renew("pvc-1", "moved")
    now[0] += HOLD_SECONDS - 1
    assert holds.renew("pvc-1", "moved") == token
    now[0] += HOLD_SECONDS
    assert holds.get("pvc-1") is None and holds.renew("pvc-1", "moved") != token


async def test_a_probe_that_overlaps_a_freeze_does_not_fail_its_container() -> None:
    pause, calls, answer = ProbePause(), [], asyncio.Event()

    async def exec_sync(*_: object) -> SimpleNamespace:
        calls.append(None)
        await (answer if len(calls) == 1 else asyncio.Event()).wait()
        return SimpleNamespace(code=1, stdout=b"", stderr=b"")

    probe = {"exec": {"command": ["true"]}, "periodSeconds": 0.01, "failureThreshold": 1}
    target, runtime = Target("id", "", {"name": "c", "livenessProbe": probe}), SimpleNamespace(exec_sync=exec_sync)
    probes = ContainerProbes(runtime, target, 0, time.time, lambda: None, lambda *_: None, pause=pause)
    await until(lambda: calls)
    with pause.hold():
        answer.set()
    await until(lambda: len(calls) == 2 or probes.state.failed)
    await probes.close()
    assert not probes.state.failed


async def test_only_a_masters_own_certificate_may_run_jobs() -> None:
    access = Access(AsyncMock(), "node-1")

    async def is_allowed(name: str, group: str) -> bool:
        return await access.check(UserInfo(name, (group,)), {}, "POST", "/volumeJobs/purge") is None

    assert await is_allowed("kubernetes-admin", "system:masters")
    assert not await is_allowed(PROXY_USER, "system:masters")
    assert not await is_allowed("system:node:other", "system:nodes")
