"""Goal: a backup says truly how consistent it is, and freezes pods only while it reads, and never for too long.
Method: runs the job with a restic that reports what it would read; see host.py."""

import asyncio
import json
import time
from time import sleep as really_sleep
from unittest.mock import ANY

import pytest
from knarr.agent.runtime import ExecResult, RuntimeCallError
from knarr.kits.restic import Restic
from knarr.kits.system.programs import ERROR_LINES_MAX, ProgramResult
from knarr.volumes.disk import changes
from knarr.volumes.node.jobs.job import JobError

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.unit.volumes.node.jobs.host import CLAIM

DELETED = '{"message_type":"error","error":{"message":"open x: no such file or directory"}}'
DELETED_BY_NUMBER = '{"message_type":"error","error":{"Err":2}}'
DENIED = '{"message_type":"error","error":{"message":"permission denied"}}'


class FakeRestic:
    """A pass takes a second to start and one to read. Its snapshot is named after its volume and its tag."""

    def __init__(self, host):
        self._host = host
        self.changed = []  # for each check of a volume, whether it has changed
        self.ended = {}  # by consistency
        self.read_seconds = 1
        self.reads_index = self.makes_snapshot = True

    def mark_changes(self, *_):
        self._host.log.append("mark")
        return bool(self.changed and self.changed.pop(0))

    async def __call__(self, arguments, on_line, directory, on_error=len):
        self.arguments = arguments
        name = arguments[-1]
        assert (directory / name / "file").exists()
        consistency = next(each for each in arguments if "consistency=" in each).rpartition("=")[2]
        await self._host.gates[name](b"POST /locks/")
        await asyncio.sleep(1)
        for _ in range(2 * self.reads_index):
            await self._host.gates[name](b"GET /index/ HTTP/1.1")
        self._host.log.append(f"read {consistency}" + " held" * self._host.is_held(name))
        await asyncio.sleep(self.read_seconds)
        on_line("not JSON")
        if self.makes_snapshot:
            on_line(json.dumps({"snapshot_id": f"{name} {consistency}"}))
        on_line(json.dumps({"message_type": "status", "bytes_done": 3}))
        code, errors = self.ended.get(consistency, ProgramResult(0, []))
        for line in errors:
            on_error(line)
        return ProgramResult(code, errors[-ERROR_LINES_MAX:])


@pytest.fixture
def restic(host, monkeypatch):
    fake = FakeRestic(host)
    monkeypatch.setattr(Restic, "run", fake)
    monkeypatch.setattr(changes, "mark_changed_files", fake.mark_changes)
    return fake


async def back_up(host, *names):
    volumes = [{"name": name, "claim": CLAIM, "tags": ["size=1Gi"]} for name in names or ["pvc-1"]]
    return await host.run("backup", volumes=volumes, token="t", password="p")


@pytest.mark.parametrize("version", [(0, 14), (0, 15)])
@on_jumping_clock
async def test_a_volume_that_does_not_change_is_read_once_beside_its_pod(host, restic, version):
    host.version = version
    host.add_pod()
    host.add_pod("stopped", hook="true", is_running=False)
    expected = {
        "consistency": "unchanged",
        "snapshots": {"pvc-1": "pvc-1 unchanged"},
        "frozen_seconds": 0,
        "as_of": ANY,
        "problem": "",
    }
    assert await back_up(host) == expected
    assert (host.log, host.progress) == (["sync", "read unchanged", "mark"], ["reading: 3 B of 5 B"])
    assert {"--tag=size=1Gi", "--tag=files=1", "--tag=length=5"} <= set(restic.arguments)
    assert ("--no-scan" in restic.arguments) == (version == (0, 15))


@on_jumping_clock
async def test_pods_are_frozen_only_while_all_their_volumes_are_read_again(host, restic):
    host.add_volume("pvc-2")
    host.add_pod()
    host.add_pod("other", "pvc-9", "shop/other")
    restic.changed = [False, True]
    outcome = await back_up(host, "pvc-1", "pvc-2")
    assert outcome["snapshots"] == {"pvc-1": "pvc-1 frozen", "pvc-2": "pvc-2 frozen"}
    assert (outcome["consistency"], outcome["frozen_seconds"], host.is_held()) == ("frozen", 1, False)
    frozen = ["pause probes", "freeze db", "read frozen held", "read frozen held", "thaw"]
    assert host.log[6:] == [*frozen, "mark", "mark", "wake db", "wake db"]
    assert host.progress[-1].startswith("reading the changes")


@pytest.mark.parametrize(
    ("limit", "fault", "problem"),
    [
        ("0s", {}, ""),
        ("2s", {"read_seconds": 30}, "its pods would have been frozen for more than 2 s"),
        ("", {"reads_index": False}, "this version of restic did not wait for the freeze"),
        ("", {"freeze_error": OSError("no freezer")}, "its pods cannot be frozen: no freezer"),
    ],
)
@on_jumping_clock
async def test_a_backup_that_cannot_be_frozen_is_called_live(host, restic, limit, fault, problem):
    host.add_pod(freeze_limit=limit)
    host.add_pod("patient", freeze_limit="1h")
    restic.changed = [True]
    vars(host if "freeze_error" in fault else restic).update(fault)
    outcome = await back_up(host)
    assert (outcome["consistency"], outcome["snapshots"], outcome["problem"]) == (
        "live",
        {"pvc-1": "pvc-1 live"},
        problem,
    )
    assert host.log[-3:] == ["sync", "read live", "mark"]
    assert (outcome["frozen_seconds"], "thaw" in host.log) == ((2, True) if limit == "2s" else (0, False))
    assert asyncio.all_tasks() == {asyncio.current_task()}


@pytest.mark.parametrize(
    ("pod", "changed", "consistency", "seconds"),
    [
        ({}, [], "unchanged", 2),  # the end of its only pass
        ({}, [True], "frozen", 3),  # after a whole pass, and the start of the next restic
        ({"freeze_limit": "0s"}, [True], "live", 2),  # the start of its second pass
    ],
)
@on_jumping_clock
async def test_a_backup_names_the_instant_before_which_it_has_every_write(
    host, restic, pod, changed, consistency, seconds
):
    host.add_pod(**pod)
    restic.changed = list(changed)
    began = time.time()
    outcome = await back_up(host)
    assert (outcome["consistency"], outcome["as_of"] - began) == (consistency, pytest.approx(seconds, abs=0.01))


@pytest.mark.parametrize(("is_running", "consistency"), [(True, "live"), (False, "frozen")])
@on_jumping_clock
async def test_a_pod_that_runs_outside_its_cgroup_does_not_count_as_frozen(host, restic, is_running, consistency):
    host.add_pod(is_running=is_running)
    host.empty_cgroups = {"db"}
    restic.changed = [True]
    outcome = await back_up(host)
    assert outcome["consistency"] == consistency
    assert ("pod shop/db runs outside its cgroup" in outcome["problem"]) == is_running


@pytest.mark.parametrize(("changes_again", "consistency"), [(False, "unchanged"), (True, "live")])
@on_jumping_clock
async def test_a_changed_volume_without_pods_is_held_and_read_again(host, restic, changes_again, consistency):
    restic.changed = [True, changes_again]
    outcome = await back_up(host)
    assert (outcome["consistency"], "outside the cluster" in outcome["problem"]) == (consistency, changes_again)
    assert (host.log[4], host.is_held(), elapsed()) == ("read unchanged held", False, 5 + 2 * changes_again)


@pytest.mark.parametrize(
    ("annotations", "call"),
    [
        ({"hook": " dump >x "}, ("main", ["sh", "-c", "dump >x"])),
        ({"hook": '["dump", "x"]', "hook_container": "side"}, ("side", ["dump", "x"])),
        *(({"hook": text}, ("main", ["sh", "-c", text])) for text in ("[]", '["a", 1]', '"text"')),
    ],
)
@on_jumping_clock
async def test_a_hook_replaces_the_freeze(host, restic, annotations, call):
    host.add_pod(**annotations)
    restic.changed = [True]
    assert (await back_up(host))["snapshots"] == {"pvc-1": "pvc-1 hook"}
    assert (host.log, host.progress[0]) == ([call, "sync", "read hook", "mark"], "running the hook")


@pytest.mark.parametrize(
    ("annotations", "result", "error"),
    [
        ({"hook_container": "typo"}, None, "names the unknown container 'typo'"),
        ({"hook_container": "dead"}, None, "cannot run, because its container dead does not"),
        ({}, ExecResult(2, b"no\n", b"space"), "exited with 2: no space"),
        ({}, RuntimeCallError("timed out"), "failed: timed out"),
        ({"freeze_limit": "soon"}, None, "is not a duration"),
        ({"freeze_limit": "-1s"}, None, "is not a duration"),
    ],
)
@on_jumping_clock
async def test_nothing_is_read_after_a_wrong_annotation_or_a_failed_hook(host, restic, annotations, result, error):
    host.add_pod(hook="dump", **annotations)
    host.hook_result = result
    with pytest.raises(JobError, match=error):
        await back_up(host)
    assert "sync" not in host.log


def without_cause(item):
    return json.dumps({"message_type": "error", "error": {}, "during": "archival", "item": str(item)})


@pytest.mark.parametrize("consistency", ["live", "hook"])
@pytest.mark.parametrize(
    ("ended", "error"),
    [
        (ProgramResult(3, [DELETED, DELETED_BY_NUMBER, "Warning"]), ""),
        (ProgramResult(3, [without_cause("pvc-1/gone"), without_cause("pvc-1/file/was-a-directory")]), ""),
        (ProgramResult(3, [DELETED, without_cause("pvc-1/file"), "Warning"]), "cannot read pvc-1/file"),
        (ProgramResult(3, [without_cause("pvc-1/not-utf-8-\ufffd")]), "cannot read pvc-1/not-utf-8"),
        (ProgramResult(3, [without_cause("pvc-1")]), "cannot read pvc-1"),
        (ProgramResult(3, [without_cause("/elsewhere")]), "cannot read /elsewhere"),
        (ProgramResult(3, [DENIED, *[DELETED] * ERROR_LINES_MAX]), "permission denied"),
        (ProgramResult(3, ["Warning"]), "Warning"),
        (ProgramResult(1, [DELETED]), "no such file"),
    ],
)
@on_jumping_clock
async def test_only_files_that_a_running_pod_has_deleted_may_be_missed(host, restic, consistency, ended, error):
    host.add_pod(**({"hook": "dump"} if consistency == "hook" else {"freeze_limit": "0s"}))
    restic.changed = [True]
    restic.ended[consistency] = ended
    if error:
        with pytest.raises(JobError, match=error):
            await back_up(host)
    else:
        assert (await back_up(host))["consistency"] == consistency


@on_jumping_clock
async def test_a_file_that_was_created_again_may_be_missed_but_not_one_that_was_written(host, restic, monkeypatch):
    def write_and_run(_self, *arguments, **options):
        really_sleep(0.05)  # File times lag behind the clock.
        (host.directory / "journal").write_text("new")
        return restic(*arguments, **options)

    monkeypatch.setattr(Restic, "run", write_and_run)
    host.add_pod(hook="dump")
    restic.ended["hook"] = ProgramResult(3, [without_cause(host.directory / "journal")])
    assert (await back_up(host))["consistency"] == "hook"
    with pytest.raises(JobError, match="journal"):
        await back_up(host)


@pytest.mark.parametrize("error", [DELETED, DENIED, without_cause("pvc-1/file")])
@on_jumping_clock
async def test_a_file_that_the_first_pass_misses_must_be_read_by_the_frozen_one(host, restic, error):
    host.add_pod()
    restic.ended["unchanged"] = ProgramResult(3, [error])
    assert (await back_up(host))["snapshots"] == {"pvc-1": "pvc-1 frozen"}
    restic.ended["frozen"] = ProgramResult(3, [error])
    with pytest.raises(JobError, match="restic backup"):
        await back_up(host)
    assert host.log.count("thaw") == host.log.count("freeze db") == 2
    assert not host.is_held()


@on_jumping_clock
async def test_a_restic_that_fails_early_or_makes_no_snapshot_fails_the_backup(host, restic):
    host.add_pod()
    restic.changed = [True]
    restic.reads_index = False
    restic.ended["frozen"] = ProgramResult(1, ["Fatal: locked"])
    with pytest.raises(JobError, match="on node a, restic backup: locked"):
        await back_up(host)
    restic.makes_snapshot = False
    with pytest.raises(JobError, match="exit code 0"):
        await back_up(host)


@pytest.mark.parametrize("ended", [ProgramResult(3, ["Warning"]), ProgramResult(1, [DELETED])])
@on_jumping_clock
async def test_a_fatal_or_unexplained_error_in_the_first_pass_fails_the_backup(host, restic, ended):
    host.add_pod()
    restic.changed = [True]
    restic.ended["unchanged"] = ended
    with pytest.raises(JobError, match="restic backup"):
        await back_up(host)
    assert "freeze db" not in host.log
    assert not host.is_held()
