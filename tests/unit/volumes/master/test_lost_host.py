"""Goal: `host remove --restore` refuses before it changes anything, says what is lost, keeps a pod's claims together,
and continues after any interruption without restoring twice.
Method: the command against world.py, in which node a is lost. Connections and the removal itself are stand-ins."""

import asyncio
import shutil
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr.client.errors import Forbidden
from knarr.client.resources import LEASES, NODES, PERSISTENT_VOLUME_CLAIMS, PODS
from knarr.cluster.config import load
from knarr.cluster.hosts import backup_takeover, host_restore, lost_host, membership
from knarr.cluster.hosts.host_restore import HostRestore, Removal
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import host_watch
from knarr.kits.system.programs import ProgramResult
from knarr.kits.text.timestamps import format_micro_time
from knarr.status import host_status
from knarr.status.sources import SOURCES
from knarr.status.volume_survey import VolumeSurvey
from knarr.volumes.conventions.verdicts import VolumeFacts, claim_ref, judge_claim
from knarr.volumes.master import binding, masters, objects, runner, service

from tests.support.jumping_clock import on_jumping_clock, running
from tests.support.s3_server import credentials
from tests.unit.volumes.master.world import CLAIM, World

LOGS, OTHER = "shop/logs", "shop/other"
ADDRESS, SERVER_ADDRESS, POD_ADDRESS = "192.0.2.1", "192.0.2.2", "192.0.2.99"


class Scene:
    """The pod db on node a has two claims. It also plays that pod's controller."""

    def __init__(self, world, monkeypatch):
        self.world = world
        self.answers = {}  # by address
        self.said = []
        self.questions = []
        self.on_question = lambda: None
        world.add_node("c")
        world.api.change(NODES, "a", {"status": {"addresses": [{"type": "InternalIP", "address": ADDRESS}]}})
        world.add_claim(CLAIM)
        world.add_claim(LOGS)
        world.add_pod(claims=[CLAIM, LOGS])
        world.api.change(PODS, "db", {"metadata": {"finalizers": None}, "status": {"podIP": POD_ADDRESS}}, "shop")
        monkeypatch.setattr(lost_host, "connect", self._connect)
        monkeypatch.setattr(membership, "require_removable", self._require_removable)
        monkeypatch.setattr(membership, "expel", self._expel)

    async def _connect(self, address, _port):
        return self.answers.get(address, "none")

    def _require_removable(self, _config, name, force):
        if not (force or self.world.api.find(NODES, name)):
            raise Refusal(f"there is no host {name}")
        return f"{SERVER_ADDRESS}:6444"

    def _expel(self, _config, name, _say):
        if self.world.api.find(NODES, name):
            self.world.api.remove(NODES, name)
            self.world.api.remove(LEASES, name, "kube-node-lease")

    def heartbeat(self):
        metadata = {"namespace": "kube-node-lease", "name": "a"}
        self.world.api.store(LEASES, {"metadata": metadata, "spec": {"renewTime": format_micro_time(time.time())}})

    async def lose(self):
        """Back up, write more, and die a minute later. The node still counts as ready."""
        self.world.outcome |= {"consistency": "frozen", "as_of": time.time() + 60.25}
        await self.world.back_up(CLAIM, LOGS)
        self.world.write("later")
        await asyncio.sleep(60)
        self.heartbeat()
        self.world.hosts["a"].error = AssertionError("the lost host was asked")
        self.world.workers.clear()

    async def control_pod(self):
        api = self.world.api
        while True:
            await asyncio.sleep(0.3)
            if not api.find(PODS, "db", "shop"):
                self.world.add_pod(node=None, claims=[CLAIM, LOGS], is_running=False)
            hosts = {objects.host_of(each) if (each := self.world.volume(claim)) else "a" for claim in (CLAIM, LOGS)}
            if len(hosts) == 1 and "a" not in hosts:
                ready = {"conditions": [{"type": "Ready", "status": "True"}]}
                api.change(PODS, "db", {"spec": {"nodeName": hosts.pop()}, "status": ready}, "shop")

    def _confirm(self, question):
        self.questions.append(question)
        self.on_question()

    async def command(self, name="a", **flags):
        removal = Removal(name, **flags)
        await HostRestore(self.world.api, self.world.config, removal, self.said.append, self._confirm).run()

    async def run(self, name="a", **flags):
        async with running(self.world.serve_tasks()), running(self.control_pod()):
            await self.command(name, **flags)

    async def refusal(self, name="a", **flags):
        """The text of an error that has changed nothing."""
        self.world.steps.clear()
        with pytest.raises(Refusal) as raised:
            await self.command(name, **flags)
        assert [each for each in self.world.steps if not each.startswith("sparse on")] == []
        assert self.world.api.find(NODES, "a")
        return raised.value.text()

    @property
    def text(self):
        return "\n".join(self.said)


@pytest.fixture
def new_scene(world, monkeypatch):
    return lambda: Scene(world, monkeypatch)


def first_on(node):
    return node, {"file": "first"}


@on_jumping_clock
async def test_the_claims_of_a_pod_go_to_one_node_after_the_loss_is_stated(world, new_scene):
    scene = new_scene()
    await scene.lose()
    scene.on_question = lambda: scene.said.append("asked") if world.api.find(NODES, "a") else None
    await scene.run()
    period = "the writes from 2027-01-15T08:01:00.250Z to 2027-01-15T08:02:12Z (72s) are lost"
    assert scene.text.index(f"{CLAIM}: {period}") < scene.text.index(f"{LOGS}: {period}") < scene.text.index("asked")
    assert world.data(CLAIM) == world.data(LOGS) == first_on("b")
    assert scene.said[-1] == "pod shop/db is ready on node b"
    assert "From now on, master makes the backups of volumes" in scene.text


@on_jumping_clock
async def test_an_unknown_freeze_or_heartbeat_is_not_made_up(world, new_scene):
    scene = new_scene()
    await world.back_up(CLAIM, LOGS)
    world.api.remove(NODES, "a")
    await scene.run(to="c")
    assert f"{CLAIM}: the writes after about 2027-01-15T08:01:00Z are lost" in scene.text
    assert world.data() == first_on("c")


@pytest.mark.parametrize(
    ("answers", "force", "problem"),
    [
        ({ADDRESS: "accepted"}, True, "its agent answers"),
        ({ADDRESS: "refused", SERVER_ADDRESS: "accepted"}, True, "its server answers"),
        ({ADDRESS: "refused"}, False, "so its pods may still run"),
        ({ADDRESS: "refused", POD_ADDRESS: "accepted"}, True, "its pod shop/db answers"),
        ({POD_ADDRESS: "refused"}, False, "(its pod shop/db) refuses a connection"),
    ],
)
@on_jumping_clock
async def test_a_host_that_answers_is_not_removed(new_scene, answers, force, problem):
    scene = new_scene()
    await scene.lose()
    scene.answers = answers
    assert problem in await scene.refusal(force=force)
    scene.answers = {ADDRESS: "refused"}
    await scene.run(force=True)


@on_jumping_clock
async def test_a_host_that_only_sends_heartbeats_or_returns_during_the_question_is_not_removed(new_scene):
    scene = new_scene()
    await scene.lose()
    asyncio.get_running_loop().call_later(10, scene.heartbeat)
    assert "has just sent a heartbeat" in await scene.refusal() and not scene.questions
    scene.on_question = lambda: scene.answers.update({ADDRESS: "accepted"})
    assert "its agent answers" in await scene.refusal()


@on_jumping_clock
async def test_a_host_with_a_long_interval_gets_that_long_for_its_heartbeat(new_scene):
    scene = new_scene()
    await scene.lose()
    scene.world.api.change(LEASES, "a", {"spec": {"leaseDurationSeconds": 240}}, "kube-node-lease")
    assert (await lost_host.find(scene.world.api, "a", ())).dead_by == pytest.approx(time.time() + 62, abs=0.01)
    asyncio.get_running_loop().call_later(60, scene.heartbeat)
    assert "has just sent a heartbeat" in await scene.refusal()


def lose_repository(world):
    shutil.rmtree(world.root / "backups" / LOGS)


def fill_disks(world):
    """Each has room for one of the two claims."""
    for name in "bc":
        world.hosts[name].capacity = 20_000
        world.hosts[name].other_bytes = 16_000


@pytest.mark.parametrize(
    ("harm", "flags", "problem"),
    [
        (None, {"name": "x"}, "there is no host x"),
        (None, {"name": "master"}, "is this host"),
        (None, {"to": "x"}, "there is no node x"),
        (None, {"to": "a"}, "which is the lost host"),
        (None, {"skipped": ["shop/x"]}, "there is no claim shop/x"),
        (lambda world: world.api.change(NODES, "b", {"spec": {"unschedulable": True}}), {"to": "b"}, "is cordoned"),
        (lambda world: [world.set_ready(name, False) for name in "bc"], {}, "no other node is ready"),
        (fill_disks, {}, "on node b is too full"),
        (lose_repository, {}, f"{LOGS} cannot be restored: its newest backup"),
        (lambda world: world.add_claim(OTHER), {}, f"{OTHER} cannot be restored: it has no backup"),
        (lambda world: world.restic_errors.update(check="pack is short"), {}, "is damaged: pack is short"),
        (lambda world: world.restic_errors.update(snapshots=Refusal("wrong password")), {}, "wrong password"),
        (lambda world: shutil.rmtree(world.root / "backups"), {}, "is not mounted"),
        (lambda world: vars(world).update(config=replace(world.config, volume_backup_dir=None)), {}, "no master makes"),
        (lambda world: world.fail("sparse on b", Refusal("restic is not installed")), {"to": "b"}, "not installed"),
    ],
)
@on_jumping_clock
async def test_a_problem_is_reported_before_anything_changes(world, new_scene, harm, flags, problem):
    scene = new_scene()
    await scene.lose()
    if harm:
        harm(world)
    assert problem in await scene.refusal(**flags) and not scene.questions


@on_jumping_clock
async def test_the_room_of_a_node_is_counted_for_all_groups(world, new_scene):
    scene = new_scene()
    world.add_claim(OTHER)
    await world.back_up(OTHER)
    await scene.lose()
    world.hosts["b"].capacity = world.hosts["c"].capacity = 20_000
    world.hosts["b"].other_bytes = world.hosts["c"].other_bytes = 14_000
    assert "too full" in await scene.refusal(to="b")
    await scene.run()
    assert [world.data(each)[0] for each in (CLAIM, LOGS, OTHER)] == ["b", "b", "c"]


@on_jumping_clock
async def test_a_node_without_the_memory_for_the_pod_is_passed_over(world, new_scene):
    scene = new_scene()
    containers = [{"name": "c", "resources": {"requests": {"memory": "2Gi"}}}]
    world.api.change(PODS, "db", {"spec": {"containers": containers}}, "shop")
    world.api.change(NODES, "b", {"status": {"allocatable": {"memory": "1Gi"}}})
    await scene.lose()
    await scene.run()
    assert world.data() == first_on("c")


@on_jumping_clock
async def test_backups_of_an_earlier_volume_with_the_same_name_are_not_taken(world, new_scene):
    scene = new_scene()
    world.add_claim(OTHER, content="earlier")
    await world.back_up(OTHER)
    world.delete_claim(OTHER)
    await asyncio.sleep(5)
    world.add_claim(OTHER, name="pvc-second")
    await scene.lose()
    error = await scene.refusal()
    assert "only backups of other data with its name" in error and f"add --skip {OTHER}" in error
    await scene.run(skipped=[OTHER])
    assert world.data() == first_on("b") and objects.host_of(world.volume(OTHER)) == "a"
    assert f"warning: {OTHER} is skipped" in scene.text


@on_jumping_clock
async def test_the_ephemeral_claim_of_a_pod_needs_no_backup(world, new_scene):
    scene = new_scene()
    await scene.lose()
    world.add_claim("shop/db-tmp")
    owner = {"metadata": {"ownerReferences": [{"kind": "Pod", "name": "db"}]}}
    world.api.change(PERSISTENT_VOLUME_CLAIMS, "db-tmp", owner, "shop")
    await scene.run()
    assert "db-tmp" not in scene.text


@on_jumping_clock
async def test_a_group_keeps_its_moment_and_its_node_when_the_command_is_repeated(world, new_scene):
    scene = new_scene()
    await world.back_up(CLAIM, LOGS)
    world.write("second", LOGS)
    await world.back_up(LOGS)
    world.api.remove(NODES, "a")
    world.workers.clear()
    asyncio.get_running_loop().call_soon(world.fail, "fetch on c", Refusal("a disk error", "check it"))
    with pytest.raises(Refusal, match="is not restored: a disk error"):
        await scene.run(to="c")
    assert "its partners have none of that moment" in scene.text
    with pytest.raises(Refusal, match="is on node c, and belongs together with"):
        await scene.run(to="b")
    await scene.run()
    assert world.data(CLAIM) == world.data(LOGS) == first_on("c")


@on_jumping_clock
async def test_the_command_continues_after_a_kill_at_any_step_and_restores_nothing_twice(tmp_path, monkeypatch):
    for step in range(1, 200):
        (root := tmp_path / str(step)).mkdir()
        world = World(root, monkeypatch)
        scene = Scene(world, monkeypatch)
        await scene.lose()
        async with running(world.serve_tasks()), running(scene.control_pod()):
            world.steps.clear()
            first = asyncio.create_task(scene.command(to="c"))
            world.at(step, first.cancel, seconds=0.1)
            await asyncio.wait([first])
            world.interferences.clear()
            await scene.command(to="c")
            assert world.data(CLAIM) == world.data(LOGS) == first_on("c")
            world.write("newer")
            await scene.command()
        assert world.data() == ("c", {"file": "newer"})
        assert world.steps.count("fetch on c") == 2 and world.bin("c") == []
        if not first.cancelled():
            first.result()
            break
    assert 20 < step < 199


@on_jumping_clock
async def test_a_claim_that_was_restored_during_the_question_keeps_its_data(world, new_scene):
    scene = new_scene()
    await scene.lose()
    await scene.run()
    world.write("newer")
    state = await world.restore(source="backup", node="c", stop_pods=True, again=True, lost_host="a")
    assert "is no longer on a" in state.error and world.data() == ("b", {"file": "newer"})


async def lose_with_the_backups(scene):
    """Returns their place."""
    world = scene.world
    await scene.lose()
    lost = replace(world.config, node_name="a", node_ip=ADDRESS, volume_backup_retention=99)
    lost = replace(lost, volume_backup_schedule_cron="*/20 * * * *")
    await masters.register(world.api, lost)
    world.config = replace(world.config, volume_backup_dir=None)
    world.config.save()
    return lost.volume_backup_dir


@on_jumping_clock
async def test_a_running_master_takes_over_the_backups_with_their_retention(world, new_scene, monkeypatch):
    async def run_task(arguments, **_):
        await runner.run_task(load(world.config.data_dir), world.api, arguments[-1])
        return ProgramResult(0, [])

    monkeypatch.setattr(service, "run_program", run_task)
    scene = new_scene()
    place = await lose_with_the_backups(scene)
    async with running(service.VolumeService(world.api, world.config).run()), running(scene.control_pod()):
        await asyncio.sleep(1)
        assert f"a made the backups of volumes, in {place}" in await scene.refusal()
        assert "there are no backups in" in await scene.refusal(backup_settings={"volume_backup_dir": f"{place}2"})
        assert load(world.config.data_dir).volume_backup_dir is None
        await scene.command(backup_settings={"volume_backup_dir": place})
        assert world.data() == first_on("b") and list(await masters.read_entries(world.api)) == ["master"]
        await asyncio.sleep(20 * 60)
    assert load(world.config.data_dir).volume_backup_retention == 99
    assert [each["hostname"] for each in world.snapshots()][:2] == ["a", "b"]


@on_jumping_clock
async def test_it_is_said_if_nobody_makes_backups_any_more(world, new_scene):
    scene = new_scene()
    await lose_with_the_backups(scene)
    await scene.run(skipped=[CLAIM, LOGS])
    assert "warning: from now on, nobody makes backups of volumes" in scene.text
    assert list(await masters.read_entries(world.api)) == ["a"]  # `knarr status` fails for that


def test_taken_settings_override_the_file_and_never_break_the_masters_snapshots(world, tmp_path):
    config = replace(world.config, file_fields=("volume_backup_dir", "max_pods"), snapshot_schedule_cron="none")
    config.save()
    taken = backup_takeover.settings_for(config, "a", {}, {"volume_backup_dir": str(tmp_path / "other")})
    assert (taken.file_fields, taken.overridden) == (
        ("max_pods",),
        (f'volume_backup_dir="{config.volume_backup_dir}"',),
    )
    with pytest.raises(Refusal, match="a does not make the backups of volumes; m2 does"):
        backup_takeover.settings_for(config, "a", {"m2": "{}"}, {"volume_backup_retention": 3})
    config = replace(config, snapshot_dir="s3://bucket", snapshot_s3_credentials=credentials(tmp_path / "keys"))
    config.save()
    with pytest.raises(Refusal, match="would also apply to this master's snapshots"):
        backup_takeover.settings_for(config, "a", {}, {"snapshot_s3_region": "elsewhere"})


def test_the_supervisor_keeps_the_taken_backups_when_the_address_changes(world):
    started = replace(world.config, volume_backup_dir=None)
    world.config.save()
    host_watch.save_new_address(started, "127.0.0.2")
    assert load(started.data_dir).volume_backup_dir == world.config.volume_backup_dir


def test_the_hint_for_a_master_that_is_down_restores_only_if_it_has_volumes(world):
    world.add_claim()
    volumes = VolumeSurvey(world.config)
    vars(volumes).update(volumes=[world.volume()], nodes=world.api.all(NODES))
    down = [{"name": name, "address": "", "problem": "no response"} for name in "ab"]
    source = next(each for each in SOURCES if each.subject == "the other masters")
    first, second = source.find(SimpleNamespace(masters=down, volumes=volumes))
    assert "`knarr host remove a --restore`" in first.hint and "`knarr host remove b`" in second.hint


@on_jumping_clock
async def test_status_has_one_error_for_the_claims_with_the_same_cure(world, new_scene):
    def errors():
        facts = VolumeFacts(world.api.all(NODES), [])
        verdicts = (judge_claim(claim_ref(each), world.volume(each), facts, 0) for each in (CLAIM, LOGS, OTHER))
        return host_status.problem(SimpleNamespace(findings=[each.findings[0] for each in verdicts])).split()

    await new_scene().lose()
    world.add_claim(OTHER)
    world.set_ready("a", False)
    (error,) = errors()
    assert all(each in error.message for each in (CLAIM, LOGS, OTHER))
    world.api.remove(NODES, "a")
    saved, unsaved = errors()
    assert LOGS in saved.message and "restore its volumes from their backups" in saved.hint
    assert OTHER in unsaved.message and "No backup of it is recorded" in unsaved.hint


def test_an_interrupted_command_says_that_it_must_run_again(world, monkeypatch):
    def interrupt(_config):
        raise KeyboardInterrupt

    monkeypatch.setattr(host_restore, "admin_connection", interrupt)
    with pytest.raises(Refusal, match="interrupted") as raised:
        host_restore.remove_and_restore(world.config, Removal("a"), print, print)
    assert raised.value.hint == "run the same command again, which continues"


@on_jumping_clock
async def test_a_claim_that_exceeds_a_quota_gets_a_hint_that_can_help(world):
    world.add_claim()
    details = dict.fromkeys(("access_modes", "size", "storage_class"), "")
    world.api.errors["create persistentvolumeclaims"] = [Forbidden(403, "Forbidden", "exceeded quota")]
    with pytest.raises(Refusal, match="exceeded quota") as raised:
        await binding.ensure_claim(world.api, OTHER, SimpleNamespace(claim=OTHER, details=details, used=0), "pvc-1")
    assert "quota" in raised.value.hint and "--as NAMESPACE/NAME" in raised.value.hint
