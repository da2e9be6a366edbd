"""Goal: under disk pressure the namespace that holds most pays. Method: a hollow node with real files, on a disk that
reports to be small and full."""

import asyncio
import os
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.node.disk_shares import CLEANUP_ANNOTATION, DiskShares
from knarr.agent.node.pressure import CRITICAL_PRIORITY, Observation, Usage
from knarr.agent.runtime import Image
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

from tests.cluster.agent.node import NODE, TestNode
from tests.support.polling import until

KIB = 1 << 10
LARGEST = "; the largest claims are db/data (37% of the disk)"


@pytest.fixture
async def node(tmp_path, monkeypatch, request):
    monkeypatch.setattr(
        "knarr.agent.node.disk_accounting.measure_filesystem",
        lambda _: (Observation(0, 4000 * KIB), Observation(0, 200)),
    )
    monkeypatch.setattr("knarr.agent.node.housekeeping.SCAN_WAIT_SECONDS", 120)
    signal = getattr(request, "param", "nodefs.available")
    async with TestNode(tmp_path, "hollow", eviction_hard={signal: "10%"}) as made:
        await start(made, "modest", 150)
        yield made


async def start(node, namespace, size_kib, priority=0, request="0"):
    """Run a pod with a file of this size in its emptyDir, and return that directory."""
    name, volumes = f"p{len(node.agent.workers)}", [{"name": "v", "emptyDir": {}}]
    spec = {
        "nodeName": NODE,
        "priority": priority,
        "containers": [{"name": "c", "image": namespace, "resources": {"requests": {"ephemeral-storage": request}}}],
        "volumes": volumes,
    }
    pod = node.api.put("pods", {"metadata": {"name": name}, "spec": spec, "status": {"phase": "Pending"}}, namespace)
    await node.api.until(lambda: node.api.get("pods", name, namespace)["status"]["phase"] == "Running")
    directory = node.config.pods_dir / pod["metadata"]["uid"] / "volumes/kubernetes.io~empty-dir/v"
    directory.mkdir(parents=True)
    (directory / "file").write_bytes(os.urandom(size_kib * KIB))
    return directory


async def evicted(node):
    await node.agent.keeper.check()
    return [worker.pod["metadata"]["namespace"] for worker in node.agent.workers.values() if worker._rejection]


@pytest.mark.parametrize(("pod_count", "victim"), [(5, "spread"), (2, "modest")])
async def test_usage_that_is_spread_over_many_pods_counts_if_it_hogs_the_disk(node, pod_count, victim) -> None:
    for _ in range(pod_count):
        await start(node, "spread", 100, priority=10)
    assert await evicted(node) == [victim]


@pytest.mark.parametrize(
    ("claim", "size_kib", "has_pod", "victims"),
    [("1Ki", 900, True, []), ("1Ki", 900, False, []), ("1Mi", 900, True, ["modest"]), ("1Ti", 3000, True, [])],
)
async def test_a_volume_beyond_its_claim_costs_neither_its_idle_pod_nor_others(node, claim, size_kib, has_pod, victims):
    volumes = LocalVolumes(node.config.data_dir)
    file = volumes.open(volumes.default / "pvc-1", Record(claim="db/data", size=claim), False) / "file"
    file.write_bytes(data := os.urandom(size_kib * KIB))
    if has_pod:
        await start(node, "db", 0)
    assert await evicted(node) == victims and file.read_bytes() == data


async def test_requests_and_claims_together_cover_at_most_half_of_the_disk(node):
    volumes = LocalVolumes(node.config.data_dir)
    directory = volumes.open(volumes.default / "pvc-1", Record(claim="large/data", size="1Ti"), False)
    (directory / "file").write_bytes(os.urandom(1900 * KIB))
    await start(node, "large", 1300, request="1500Ki")
    assert await evicted(node) == ["large"]


async def test_a_namespace_that_uses_almost_nothing_is_spared_beside_one_within_its_requests(node):
    await start(node, "tiny", 4, priority=-1)
    await start(node, "large", 1300, request="1500Ki")
    assert await evicted(node) == ["modest"]


@pytest.mark.parametrize("claim", ["1Ki", "1Ti"])
async def test_large_scratch_space_is_evicted_before_the_owner_of_a_larger_volume(node, claim):
    volumes = LocalVolumes(node.config.data_dir)
    directory = volumes.open(volumes.default / "pvc-1", Record(claim="db/data", size=claim), False)
    (directory / "file").write_bytes(os.urandom(2800 * KIB))
    await start(node, "db", 0)
    await start(node, "scratch", 320)
    assert await evicted(node) == ["scratch"]


async def test_an_image_counts_for_the_namespace_that_uses_it(node) -> None:
    await start(node, "large", 0)
    _, container = await node.agent.runtime.containers()
    node.agent.runtime.images = AsyncMock(return_value=[Image(container.image_ref, size=1000 * KIB)])
    assert await evicted(node) == ["large"]


@pytest.mark.parametrize("node", ["nodefs.inodesFree"], indirect=True)
async def test_empty_files_count_when_inodes_are_short(node) -> None:
    directory = await start(node, "files", 0)
    for number in range(50):
        (directory / str(number)).touch()
    assert await evicted(node) == ["files"]


async def test_no_pod_pays_for_a_file_of_the_host(node) -> None:
    (directory,) = node.config.pods_dir.glob("*/volumes/*/v")
    (directory / "file").write_bytes(b"a little")
    assert await evicted(node) == []
    await node.api.until(lambda: "NoPodToEvict" in [reason for _, reason, _ in node.api.events(NODE)])


async def test_neighbours_do_not_pay_for_a_critical_pod(node) -> None:
    await start(node, "critical", 1000, CRITICAL_PRIORITY)
    assert await evicted(node) == []


class SmallDisk:
    """A node with the default thresholds, on a disk of 4,000 KiB and 1,000 inodes whose free part the test sets."""

    def __init__(self, node):
        self.node, self.free_percent, self.free_inodes, self.now = node, 50, 500, 0.0

    def measure(self, _):
        return Observation(self.free_percent * 40 * KIB, 4000 * KIB), Observation(self.free_inodes, 1000)

    def write(self, namespace, size_kib, claim="1Ki"):
        """Append to a file in the namespace's volume, and return the file."""
        volumes = LocalVolumes(self.node.config.data_dir)
        record = Record(claim=f"{namespace}/data", size=claim)
        file = volumes.open(volumes.default / f"pvc-{namespace}", record, False) / "file"
        with file.open("ab") as opened:
            opened.write(os.urandom(size_kib * KIB))
        return file

    async def check(self, free_percent):
        """Run a round 30 s after the last one. Returns the namespaces of all evicted pods."""
        self.free_percent, self.now = free_percent, self.now + 30
        await self.node.agent.disk_monitor.check(self.now)
        return await evicted(self.node)

    @property
    def has_pressure(self):
        return "DiskPressure" in self.node.agent.keeper.pressures.now

    async def new_pod(self, namespace, name="new", annotations=None):
        """Create a pod, and return "Running" or why it does not run."""
        spec = {"nodeName": NODE, "containers": [{"name": "c", "image": "i"}]}
        metadata = {"name": name, "annotations": annotations or {}}
        self.node.api.put("pods", {"metadata": metadata, "spec": spec, "status": {"phase": "Pending"}}, namespace)
        await self.node.api.until(lambda: self.state(namespace, name) != "Pending")
        return self.state(namespace, name)

    def state(self, namespace, name="new"):
        status = self.node.api.get("pods", name, namespace)["status"]
        return status.get("message") or status["phase"]

    def mount_volume(self, pod_name):
        [worker] = (each for each in self.node.agent.workers.values() if each.name == pod_name)
        worker.writable_claims = lambda: {"data"}


@pytest.fixture
async def disk(tmp_path, monkeypatch, request):
    monkeypatch.setattr("knarr.agent.node.housekeeping.SCAN_WAIT_SECONDS", 120)
    monkeypatch.setattr("knarr.agent.pods.worker.SHARE_RETRY_SECONDS", 0.05)
    async with TestNode(tmp_path, "hollow", eviction_hard=getattr(request, "param", None)) as node:
        made = SmallDisk(node)
        monkeypatch.setattr("knarr.agent.node.disk_accounting.measure_filesystem", made.measure)
        await start(node, "modest", 250)
        await made.check(50)
        yield made


@pytest.mark.parametrize("claim", ["1Ki", "1Ti"])
async def test_only_the_namespace_that_filled_the_disk_waits_until_there_is_room(disk, claim):
    disk.write("db", 1500, claim)
    assert await disk.check(16) == [] and await disk.new_pod("db", "early") == "Running"
    assert await disk.check(8) == await disk.check(8) == [] and not disk.has_pressure
    assert await disk.new_pod("other") == "Running"
    assert "delete claims or files" in await disk.new_pod("db")
    await disk.node.api.until(lambda: disk.node.condition("DiskPressure")[1].endswith("share: db" + LARGEST))
    await disk.check(30)
    await disk.node.api.until(lambda: disk.state("db") == "Running")


@pytest.mark.parametrize("priority", [0, CRITICAL_PRIORITY])
async def test_only_the_pod_that_keeps_writing_is_evicted(disk, priority):
    await start(disk.node, "db", 0, priority)
    await start(disk.node, "db", 0)
    disk.mount_volume("db/p1")
    disk.write("db", 1500)
    assert await disk.check(14) == []
    file = disk.write("db", 80)
    assert await disk.check(12) == ["db"] and file.stat().st_size == 1580 * KIB
    await disk.node.api.until(lambda: "low on resource" in disk.state("db", "p1"))


@pytest.mark.parametrize(
    ("namespace", "priority", "victims"),
    [("a", 0, ["a"]), ("a", CRITICAL_PRIORITY, ["a"]), ("kube-system", CRITICAL_PRIORITY, [])],
)
async def test_ephemeral_data_beyond_the_share_is_freed(disk, namespace, priority, victims):
    await start(disk.node, namespace, 1000, priority)
    assert await disk.check(8) == victims


@pytest.mark.parametrize("urgency", ["reserve used up", "fast writer", "other eviction"])
async def test_a_slow_writer_has_its_grace_period_until_stopping_is_urgent(disk, urgency):
    graces, agent = [], disk.node.agent

    async def ignore_sigterm(_container_id, seconds):
        graces.append(seconds)
        await asyncio.Event().wait()

    await start(disk.node, "db", 0)
    disk.mount_volume("db/p1")
    disk.write("db", 1500)
    await disk.check(14)
    disk.write("db", 80)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(agent.runtime, "stop_container", ignore_sigterm)
        assert await disk.check(12) == await disk.check(11) == ["db"]
        await until(lambda: graces)
        assert min(graces) > 2
        if urgency == "other eviction":
            list(agent.workers.values())[1].evict("memory.available", "")
        elif urgency == "fast writer":
            disk.free_percent = 10
            await agent.disk_monitor.check(disk.now + 1)
        else:
            await disk.check(5)
        await until(lambda: graces[-1] == 2)


async def test_a_writer_may_use_the_allowance_of_its_idle_neighbours_only_once(disk):
    directories = [await start(disk.node, "db", 0, request="100Ki") for _ in range(4)]
    disk.write("db", 1500)
    await disk.check(14)
    (directories[0] / "file").write_bytes(os.urandom(28 * KIB))
    assert await disk.check(13) == []
    disk.node.api.delete("pods", "p1", namespace="db")
    await until(lambda: len(disk.node.agent.workers) == 4)
    (directories[1] / "file").write_bytes(os.urandom(28 * KIB))
    assert await disk.check(12) == ["db"]


async def test_the_tenant_is_warned_and_told_how_much_to_free(disk):
    await start(disk.node, "db", 0)
    disk.node.agent.recorder.pod = record = Mock()
    disk.write("db", 1500)
    assert await disk.check(8) == await disk.check(8) == []
    [(pod, _, _, warning)] = (call.args for call in record.call_args_list if call.args[2] == "NamespaceBeyondShare")
    assert pod["metadata"]["namespace"] == "db"
    for text in (warning, await disk.new_pod("db")):
        assert "uses 2 of 4 MiB. Free at least 1 MiB" in text and "separate pod" in text


async def test_an_idle_pod_keeps_its_data_while_a_larger_hog_uses_the_reserve(disk):
    await start(disk.node, "idle", 600)
    disk.write("db", 2600)
    assert await disk.check(14) == await disk.check(8) == []


async def test_the_writable_layer_of_an_evicted_pod_is_removed(disk):
    await start(disk.node, "a", 1000)
    await disk.check(8)
    await disk.node.api.until(lambda: "low on resource" in disk.state("a", "p1"))
    await disk.check(8)
    assert [container.image for container in await disk.node.agent.runtime.containers()] == ["modest"]
    assert (await disk.node.agent.handlers.handle("GET", "/containerLogs/a/p1/c", {})).body.endswith(b"is terminated")


async def test_a_new_agent_evicts_no_idle_pod_and_starts_no_waiting_pod(disk):
    await start(disk.node, "a", 1000, CRITICAL_PRIORITY)
    shares = disk.node.agent.disk_monitor.shares
    shares.is_measured = False
    assert await disk.check(8) == await disk.check(7) == []
    message = await disk.new_pod("a")
    assert DiskShares(has_reserve=True).reason_to_wait(disk.node.api.get("pods", "new", "a")) == message


@pytest.mark.parametrize("free_percent", [10, 2])
async def test_a_cleanup_pod_may_run_but_not_write(disk, free_percent):
    disk.write("db", 1500)
    await disk.check(free_percent)
    assert await disk.new_pod("db", "rm", {CLEANUP_ANNOTATION: "true"}) == "Running"
    disk.mount_volume("db/rm")
    assert "db" not in await disk.check(free_percent - 1)
    disk.write("db", 80)
    assert "db" in await disk.check(free_percent - 2)
    assert "five minutes" in await disk.new_pod("db", "again", {CLEANUP_ANNOTATION: "true"})


@pytest.mark.parametrize(
    ("disk", "volume_kib", "free_percent"),
    [(None, 1500, 2), (None, 0, 14), ({"nodefs.available": "10%"}, 1500, 9)],
    ids=["full", "filled by the host", "the admin's threshold"],
    indirect=["disk"],
)
async def test_the_node_still_reports_disk_pressure(disk, volume_kib, free_percent):
    disk.write("db", volume_kib)
    for _ in range(2):
        await disk.check(free_percent)
    assert disk.has_pressure


@pytest.mark.parametrize("disk", [{"nodefs.available": "10%"}], indirect=True)
async def test_the_node_names_the_largest_claims_and_ignores_small_changes(disk):
    shares = disk.node.agent.disk_monitor.shares
    for namespace, size_kib in (("db", 1500), ("tiny", 4)):
        disk.write(namespace, size_kib)
    await disk.check(9)
    message = "kubelet has disk pressure, and these namespaces have used up their share: db" + LARGEST
    await disk.node.api.until(lambda: disk.node.condition("DiskPressure")[1] == message)
    disk.write("db", 120)
    await disk.check(6)
    assert shares.describe_claims() == "db/data (37% of the disk)"
    disk.write("web", 200)
    await disk.check(1)
    assert shares.describe_claims() == "db/data (40% of the disk), web/data (5% of the disk)"


async def test_a_small_claim_is_named_if_it_took_the_rest_of_the_disk(disk):
    disk.write("db", 20)
    await disk.check(0)
    assert disk.node.agent.disk_monitor.shares.describe_claims() == "db/data (less than 1% of the disk)"


async def test_inodes_have_a_share(disk):
    directory = disk.write("db", 0).parent
    for number in range(120):
        (directory / str(number)).touch()
    disk.free_inodes = 30
    assert await disk.check(50) == [] and not disk.has_pressure
    assert "of 1,000 inodes. Free at least 20 inodes" in await disk.new_pod("db")


@pytest.mark.parametrize("free_percent", [50, 8, 1])
async def test_an_idle_disk_is_not_scanned_again(disk, free_percent):
    disk.write("db", 1500)
    if await disk.check(free_percent):
        await until(lambda: all(worker.is_finished_and_idle for worker in disk.node.agent.workers.values()))
    await disk.check(free_percent)
    disk.node.agent.disk_monitor.disk.namespace_usage = scan = AsyncMock()
    await disk.check(free_percent)
    scan.assert_not_called()


async def test_memory_is_reclaimed_from_a_hog_with_small_pods_of_high_priority(tmp_path):
    async with TestNode(tmp_path, "hollow", eviction_hard={"memory.available": "100%"}) as node:
        for namespace in ("other", "hog", "hog", "hog"):
            await start(node, namespace, 0, priority=10 * (namespace == "hog"))
        percents = zip(await node.agent.runtime.containers(), (8, 0, 7, 6), strict=True)
        stats = [Mock(id=each.id, working_set=node.agent.node.machine.memory * n // 100) for each, n in percents]
        node.agent.runtime.stats = AsyncMock(return_value=stats)
        seen = {"memory.available": Observation(0, 100), "imagefs.available": Observation(100, 100)}
        node.agent.keeper._measure_signals = AsyncMock(return_value=seen)
        assert await evicted(node) == ["hog"]
        await node.api.until(lambda: node.api.get("pods", "p2", "hog")["status"]["phase"] == "Failed")


@pytest.mark.parametrize("signal", ["memory.available", "pid.available"])
@pytest.mark.parametrize(("percent", "victims"), [(50, ["a"]), (0, [])])
async def test_pressure_ends_with_the_shortage(tmp_path, signal, percent, victims):
    async with TestNode(tmp_path, "hollow", eviction_hard={signal: "10%"}) as node:
        await start(node, "a", 0)
        keeper = node.agent.keeper
        seen = {signal: Observation(0, 100), "imagefs.available": Observation(100, 100)}
        keeper._measure_signals = AsyncMock(return_value=seen)
        keeper._memory_and_pid_usage = lambda worker, _: Usage(worker.pod, {"c": percent}, processes=percent)
        assert await evicted(node) == victims
        await keeper.check()
        assert keeper.pressures.now
        seen[signal] = Observation(50, 100)
        await keeper.check()
        assert not keeper.pressures.now


@pytest.mark.parametrize(("free_percent", "is_killed"), [(13, False), (9, True)])
async def test_a_writer_is_killed_if_the_reserve_would_not_last_for_two_seconds_of_grace(disk, free_percent, is_killed):
    agent = disk.node.agent
    await start(disk.node, "db", 0)
    disk.mount_volume("db/p1")
    disk.write("db", 1500)
    await disk.check(14)
    disk.write("db", 80)
    agent.runtime.stop_container = stop = AsyncMock(wraps=agent.runtime.stop_container)
    disk.free_percent = free_percent
    await agent.disk_monitor.check(disk.now + 1)
    await disk.node.api.until(lambda: "low on resource" in disk.state("db", "p1"))
    assert (0 in [call.args[1] for call in stop.call_args_list]) == is_killed
    assert disk.state("modest", "p0") == "Running"


async def test_a_disk_is_polled_more_often_only_while_it_is_about_to_fill(disk):
    intervals = []
    for seconds, free_percent in [(1, 49), (2, 40), (2.1, 40), (5, 40), (6, 12), (9, 12)]:
        disk.free_percent = free_percent
        intervals.append(await disk.node.agent.disk_monitor.check(disk.now + seconds))
    assert intervals == [1.0, 0.1, 0.1, 1.0, 0.1, 1.0]
