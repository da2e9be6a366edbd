"""Goal: the node evicts one pod at a time, and only after unused images are gone and only if that was not enough.
Method: runs the real rounds with made-up measurements, on a clock that jumps. test_disk_shares.py has real files."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.node import housekeeping
from knarr.agent.node.disk_shares import DiskShares
from knarr.agent.node.machine import Machine
from knarr.agent.node.pressure import NamespaceUsage, Observation, PodDiskUsage, Pressures, Usage
from knarr.agent.runtime import Image, RuntimeCallError
from knarr.settings.declarations import Settings

from tests.support.jumping_clock import on_jumping_clock, running
from tests.unit.agent.node.fakes import Steps, config_in, container, worker


class Scene:
    """It is the runtime, the disks, the cgroups and the bin. Each resource has a capacity of 1,000."""

    def __init__(self, directory, monkeypatch):
        self._directory = directory
        self.steps = Steps()
        self.machine = Machine(1, 1000, 1000, 1000, 1000, 0, 1000)
        self.free = 500
        self.container_memory = 50
        self.pods_memory = self.pods_pids = self.scans = 0
        self.pods = []
        self.listed = []
        self.events = []
        self.bin_helps = []  # for each of the next requests
        self.pressures = Pressures()
        self.locate_images = self.prune = Steps().awaited("", set())
        self.record_users = self.record_images = lambda *_: None
        monkeypatch.setattr(housekeeping, "measure", lambda _: self.machine)
        monkeypatch.setattr(housekeeping, "stretch", float)
        monkeypatch.setattr(housekeeping, "cgroup", lambda *_: "pod")

    def start(self, pids="10%", **settings):
        thresholds = {"memory.available": "10%", "pid.available": pids, "nodefs.available": "10%"}
        self.keeper = housekeeping.Housekeeper(
            config=config_in(self._directory, eviction_hard=thresholds, **settings),
            runtime=self,
            workers=self.pods.copy,
            facts=lambda: Fake(instance="i", cgroup_driver="cgroupfs"),
            recorder=Fake(node=lambda _kind, reason, _text: self.events.append(reason)),
            cgroups=self,
            disk=self,
            shares=DiskShares(has_reserve=False),
            reclaimer=self,
            node=Fake(request_update=self.steps.of("update"), machine=self.machine, loaded=["loaded"]),
            pressures=self.pressures,
            remove_dead_containers=self.steps.awaited("dead"),
            unpacked_images=self,
            pull_records=Fake(prune=Steps().awaited("")),
            reclaim_images=lambda is_short: self.steps.append(f"ask masters {is_short()}"),
        )
        return self.keeper

    def add_pod(self, name, priority=0, limit=None, ended=False, is_ready=True):
        def evict(*_, **__):
            self.steps.append(f"evict {name}")
            pod.ended = True

        containers = [{"name": "c", "resources": {"limits": {"ephemeral-storage": limit} if limit else {}}}]
        pod = worker(name, name, {"priority": priority, "containers": containers}, ended=ended, evict=evict)
        sandboxes = {"old": Fake(ready=False), "new": Fake(ready=is_ready)}
        vars(pod).update(sandboxes=sandboxes, containers={"c": container("c")}, is_running=lambda: True)
        self.pods.append(pod)

    async def round(self, seconds=10):
        await asyncio.sleep(seconds)
        await self.keeper.check()
        return self.steps.take()

    def processes(self, path):
        return 50 if path == "pod" else self.pods_pids

    def working_set(self, _path):
        return self.pods_memory

    def image_space(self):
        return Observation(self.free, 1000)

    async def measure_signals(self):
        return dict.fromkeys(("nodefs.available", "imagefs.available"), self.image_space())

    async def make_room(self, signals, _thresholds):
        return [signal for signal in signals if not (self.bin_helps and self.bin_helps.pop(0))]

    async def pod_usage(self, pod, _stats):
        return Usage(pod.pod, disk={"c": 5})

    async def usage_by_signal(self, signals, *_):
        self.scans += 1
        return {signals[0]: NamespaceUsage(pods={pod.uid: PodDiskUsage("", False, 50, 0, 50) for pod in self.pods})}

    async def stats(self):
        return [Fake(id="c", working_set=self.container_memory, writable=0, writable_inodes=0)]

    async def images(self):
        return list(self.listed)

    async def containers(self):
        return [container("c", image="used")]

    async def remove_image(self, name):
        self.steps.of(f"remove {name}")()
        (image,) = [each for each in self.listed if each.id == name]
        self.listed.remove(image)
        self.free += image.size


@pytest.fixture
def scene(tmp_path, monkeypatch):
    return Scene(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("settings", "machine", "used", "pressures"),
    [
        ({}, {}, {"pods_memory": 950}, ()),
        ({"settings": Settings(system_reserved=("memory=200",))}, {}, {"pods_memory": 750}, ("MemoryPressure",)),
        ({"settings": Settings(system_reserved=("memory=200",))}, {}, {"pods_memory": 650}, ()),
        ({}, {}, {"pods_pids": 850}, ("PIDPressure",)),
        ({}, {"pids": 950}, {}, ("PIDPressure",)),
        ({"pids": "500"}, {}, {"pods_pids": 850}, ()),
    ],
)
@on_jumping_clock
async def test_the_limits_of_the_pods_cgroup_count_beside_the_machines(scene, settings, machine, used, pressures):
    vars(scene).update(used, machine=replace(scene.machine, **machine))
    async with running(scene.start(**settings).run()):
        await asyncio.sleep(25)
    assert (scene.pressures.now, scene.steps) == (pressures, ["update"] * len(pressures))
    assert scene.events == ["EvictionThresholdMet", "NoPodToEvict"] * 3 * len(pressures)


@pytest.mark.parametrize("shortage", [{"memory_available": 50}, {"pids": 950}])
@on_jumping_clock
async def test_memory_and_process_ids_come_before_the_disk_and_cost_one_running_pod_at_a_time(scene, shortage):
    scene.add_pod("ended", -2, ended=True)
    scene.add_pod("starting", -1, is_ready=False)
    for priority, name in enumerate(("first", "second")):
        scene.add_pod(name, priority)
    scene.machine = replace(scene.machine, **shortage)
    scene.free = 50
    scene.start()
    assert await scene.round() == ["update", "ask masters True", "evict first"]
    assert (await scene.round(), await scene.round(30)) == ([], ["evict second"])


@pytest.mark.parametrize(("pids", "free"), [(950, 500), (0, 50)])
@on_jumping_clock
async def test_a_shortage_that_no_eviction_relieves_does_not_hide_another(scene, pids, free):
    scene.add_pod("web")
    scene.container_memory = 0
    scene.machine = replace(scene.machine, memory_available=50)
    scene.start()
    assert await scene.round() == ["update"]
    scene.machine, scene.free = replace(scene.machine, pids=pids), free
    assert (await scene.round())[-1] == "evict web"


@on_jumping_clock
async def test_unused_images_go_before_any_pod_and_one_that_must_stay_is_skipped(scene):
    sizes = {"used": 900, "loaded": 900, "busy": 10, "small": 10, "large": 500}
    scene.listed = [Image(name, (name,), size=size) for name, size in sizes.items()]
    scene.add_pod("web")
    scene.start()
    assert await scene.round() == await scene.round(300) == []
    scene.free = 50
    scene.steps.failures["remove busy"] = [RuntimeCallError("in use")]
    assert await scene.round() == ["update", "dead", "remove busy", "remove small", "remove large"]
    scene.free = 150
    assert await scene.round(300) == ["update", "remove busy", "ask masters False"]
    assert scene.events[-1] == "FreeDiskSpaceFailed"
    scene.listed.append(Image("late", size=1))
    scene.free = 500
    await scene.round(300)
    scene.free = 50
    assert await scene.round(200) == ["update", "dead", "remove late", "evict web"]


@on_jumping_clock
async def test_a_pod_beyond_its_own_limit_or_a_deleted_claim_saves_the_others(scene):
    scene.start()
    await scene.round()
    scene.add_pod("within", limit="9")
    scene.add_pod("beyond", 1, limit="4")
    scene.free = 50
    assert await scene.round() == ["update", "evict beyond"]
    scene.bin_helps = [False, True]
    assert await scene.round() == ["dead"]
    assert await scene.round() == ["dead", "evict within"]
    for free, seconds, scans in ((50, 10, 3), (50, 10, 3), (40, 10, 4), (40, 300, 5)):
        scene.free = free
        await scene.round(seconds)
        assert scene.scans == scans


@on_jumping_clock
async def test_the_largest_user_is_named_if_no_pod_may_be_evicted(scene):
    scene.add_pod("critical", 2_000_000_000)
    scene.pods_pids = 900
    scene.start()
    assert (await scene.round(), scene.events) == (["update"], ["EvictionThresholdMet", "NoPodToEvict"])
