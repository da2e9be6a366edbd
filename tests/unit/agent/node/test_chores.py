"""Goal: the node's small loops do their work in every round, and only where it is needed.
Method: runs each with stand-ins that note their steps, on a clock that jumps."""

import asyncio
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.node import disk_accounting, log_files, networking, qos_cgroups, sweeper
from knarr.agent.runtime import ContainerState
from knarr.kits.tasks import Latch, TaskHealth, supervise
from knarr.volumes.node import bin_keeper

from tests.support.jumping_clock import EPOCH, elapsed, on_jumping_clock, running
from tests.unit.agent.node.fakes import Steps, config_in, container, worker


@on_jumping_clock
async def test_a_full_log_is_stored_before_it_is_rotated_and_a_lost_one_is_reopened(tmp_path, monkeypatch):
    async def flush(path):
        steps.append(f"flush {path.name}")
        await asyncio.sleep(25)

    async def reopen(name):
        steps.append(f"reopen {name}")
        (tmp_path / name).touch()

    steps = Steps()
    for name, content in {"full": "xx", "short": "x", "ended": "xx"}.items():
        (tmp_path / name).write_text(content)
    (tmp_path / "docker").symlink_to("ended")
    own = {name: container(name, started_at=1) for name in ("full", "short", "docker")}
    own["ended"] = container("ended", ContainerState.EXITED)
    workers = [worker("a", containers=own), worker("b", "other", containers={"lost": container("lost")})]
    monkeypatch.setattr(log_files, "log_path", lambda _facts, _pod, each: tmp_path / each.name)
    monkeypatch.setattr(log_files, "log_link", lambda _pod, each: (each.name, ""))
    monkeypatch.setattr(log_files, "sync_log_links", lambda links: steps.append(list(links)))
    monkeypatch.setattr(log_files, "rotate", lambda path, *_: path.unlink())
    files = log_files.LogFiles(
        config_in(tmp_path, log_max_bytes=2), Fake(reopen_log=reopen), Fake(flush=flush), dict, workers.copy
    )
    async with running(files.run_rotation()):
        await asyncio.sleep(31)
        assert sorted(steps.take()) == ["flush full", "reopen lost"]
        await asyncio.sleep(10)
        assert (steps.take(), (tmp_path / "full").read_text()) == (["reopen full"], "")
        (tmp_path / "lost").unlink()
        await asyncio.sleep(10)
        assert steps.take() == ["reopen lost"]
    async with running(files.run_links()):
        await asyncio.sleep(15)
    assert steps == [["full", "short", "docker"]] * 2


@pytest.mark.parametrize(
    ("containerd", "expected"),
    [(None, ["cgroups", "caches"]), (object(), ["shims", "commands", "cgroups", "caches"])],
    ids=["other", "own"],
)
@on_jumping_clock
async def test_the_sweeper_leaves_another_runtime_alone(tmp_path, monkeypatch, containerd, expected):
    steps = Steps()
    monkeypatch.setattr(sweeper, "StrayShims", lambda _: Fake(sweep=steps.awaited("shims")))
    monkeypatch.setattr(sweeper, "end_blocked_commands", steps.awaited("commands"))
    monkeypatch.setattr(sweeper, "remove_other_caches", steps.of("caches"))
    orphans = Fake(sweep_cgroups=steps.awaited("cgroups"))
    async with running(sweeper.Sweeper(containerd, orphans, Fake(names=list), tmp_path, tmp_path).run()):
        await asyncio.sleep(130)
    assert steps == expected * 2


@on_jumping_clock
async def test_the_groups_are_written_when_they_change_and_a_missing_controller_is_reported():
    steps = Steps()
    missing = {"memory"}
    total = {"cpu": 1000, "memory": 1 << 30, "pid": 100}
    changed = Latch()
    health = TaskHealth()
    cgroups = Fake(has=lambda name: name not in missing, create=steps.of("write"))
    groups = qos_cgroups.QosGroups(cgroups, "i", "cgroupfs", total.copy, list, changed)
    await groups.prepare()
    assert steps.take() == ["write"]
    async with running(supervise("groups", groups.run, health=health)):
        assert steps.take() and "memory" in health.failures["groups"].reason
        changed.set()
        missing.clear()
        await asyncio.sleep(0.4)
        assert steps == []
        await asyncio.sleep(0.2)
        assert steps.take() and health.failures == {}
        await asyncio.sleep(60)
        assert steps == []


@on_jumping_clock
async def test_an_entry_that_cannot_be_deleted_is_reported_until_it_is_gone():
    def purge(_id):
        attempts.append(elapsed())
        if len(attempts) < 3:
            raise OSError("busy")
        return entries.pop()

    attempts = []
    events = Steps()
    health = TaskHealth()
    entries = [Fake(id="1", time=EPOCH, reason="deleted", is_whole=True, path="path", claim="shop/data")]
    volumes = Fake(bin=Fake(entries=entries.copy), purge=purge)
    keeper = bin_keeper.BinKeeper(volumes, Fake(node=events.of("event")), 100, lambda: EPOCH, elapsed)
    async with running(supervise("bin", keeper.run, health=health)):
        await asyncio.sleep(115)
        assert (health.failures["bin"].reason, events) == ("cannot delete path: busy", [])
        await asyncio.sleep(10)
    assert (health.failures, events, [round(each) for each in attempts]) == ({}, ["event"], [100, 110, 120])


def test_a_deleted_file_that_is_still_open_counts_once(tmp_path):
    (tmp_path / "fd").mkdir()
    for number, name in enumerate(("kept", "log (deleted)", "log (deleted)")):
        (tmp_path / name).write_text("x")
        (tmp_path / "fd" / str(number)).symlink_to(tmp_path / name)
    process = f"..{tmp_path}"  # in place of its directory in /proc
    assert len(disk_accounting._deleted_file_sizes([process, "gone"], tmp_path)) == 1


@on_jumping_clock
async def test_a_pod_starts_only_with_its_policies_and_its_host_ports_checked(tmp_path, monkeypatch):
    def network(*_, **given):
        hooks.update(given)
        return Fake(
            share_services=None,
            may_connect_anywhere=None,
            forwards_names=None,
            check_host_ports=steps.of("ports"),
            secure_pod=steps.awaited("secure"),
            run=steps.awaited("run"),
        )

    def pod(name, port, ended=False, **spec):
        ports = [("", "TCP", port)] if port else []
        return worker(name, spec=spec, ended=ended, demands=Fake(ports=ports), containers={})

    steps = Steps()
    hooks = {}
    workers = {
        each.name: each
        for each in (pod("web", 80), pod("plain", 0), pod("ended", 81, True), pod("host", 82, hostNetwork=True))
    }
    monkeypatch.setattr(networking, "NodeNetwork", network)
    recorder = Fake(record=None, pod=steps.of("event"))
    connected = networking.Networking(config_in(tmp_path), None, recorder, tuple, workers, dict, print, print)
    assert hooks["host_ports"]() == {networking.Socket("", "tcp", 80): workers["web"].pod}
    await connected.run()
    await connected.secure_pod("web")
    steps.failures["secure"] = [networking.NetworkError("nft has failed")]
    with pytest.raises(networking.StartFailed):
        await connected.secure_pod("plain")
    assert steps == ["run", "ports", "secure", "secure", "event"]
    steps.failures["secure"] = [networking.UnknownAttachment("no CNI result")]
    with pytest.raises(networking.SandboxUnusable):
        await connected.secure_pod("plain")
