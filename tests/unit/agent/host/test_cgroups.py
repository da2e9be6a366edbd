"""Goal: a pod's limits are written to the right files of cgroups v1 and v2, and its cgroup is removed completely.
Method: a folder instead of the kernel's hierarchy; tests/cluster/agent uses the real one."""

import itertools
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.agent.host import slices
from knarr.agent.host.cgroups import Cgroups, pod_cgroup_path
from knarr.agent.host.pid_shares import BURST, PidShares, compute_pid_limits
from knarr.agent.node.qos_cgroups import QosGroups
from knarr.agent.runtime import Limits
from knarr.kits.tasks import Latch

LIMITS = Limits(cpu_shares=102, cpu_quota=20_000, cpu_period=100_000, memory=64 << 20)
POD = pod_cgroup_path("id", "Burstable", "uid-1")


def emptied(folder: Path) -> None:
    """The kernel's groups contain no regular files that would prevent their removal."""
    for base, _, files in os.walk(folder, topdown=False):
        for name in files:
            Path(base, name).unlink()


def test_version_2_has_one_group_with_all_controllers(tmp_path: Path) -> None:
    (tmp_path / "cgroup.controllers").write_text("cpuset cpu io memory pids")
    cgroups = Cgroups.detect(tmp_path)
    assert cgroups.unified
    cgroups.create(POD, LIMITS)
    pod = tmp_path / "knarr-id" / "kubepods" / "burstable" / "poduid-1"
    said = {name: (pod / name).read_text() for name in ("memory.max", "cpu.max", "cpu.weight")}
    # 100 millicores are 102 shares, which correspond to a weight of 4. Source: runc, ConvertCPUSharesToCgroupV2Value
    assert said == {"memory.max": str(64 << 20), "cpu.max": "20000 100000", "cpu.weight": "4"}
    for parent in (tmp_path, *list(pod.parents)[:3]):
        assert (parent / "cgroup.subtree_control").exists(), f"{parent} hands controllers down"
    cgroups.create(POD, Limits())
    assert [(pod / name).read_text() for name in ("memory.max", "cpu.max")] == ["max", "max 100000"]
    emptied(tmp_path / "knarr-id")
    cgroups.remove("/knarr-id")
    assert not (tmp_path / "knarr-id").exists()


def test_version_1_has_a_group_in_each_hierarchy(tmp_path: Path) -> None:
    for name in ("cpu", "memory", "pids", "cpuset", "freezer"):
        (tmp_path / name).mkdir()
    (tmp_path / "cpuset" / "cpuset.cpus").write_text("0-1")
    cgroups = Cgroups.detect(tmp_path)
    assert not cgroups.unified
    cgroups.create(POD, LIMITS)
    pod = "knarr-id/kubepods/burstable/poduid-1"
    assert (tmp_path / "memory" / pod / "memory.limit_in_bytes").read_text() == str(64 << 20)
    assert (tmp_path / "cpu" / pod / "cpu.shares").read_text() == "102"
    assert (tmp_path / "cpu" / pod / "cpu.cfs_quota_us").read_text() == "20000"
    assert (tmp_path / "pids" / pod).is_dir() and not (tmp_path / "freezer" / pod).exists()
    for name in ("cpu", "memory", "pids", "cpuset"):
        emptied(tmp_path / name / "knarr-id")
    cgroups.remove("/knarr-id")
    assert not list(tmp_path.glob("*/knarr-id"))


def test_a_group_is_removed_when_what_was_killed_in_it_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Half a second later, on a busy machine."""
    group, waited = tmp_path / "knarr-x", [0.0]
    group.mkdir()
    remove = Path.rmdir

    def rmdir(path: Path) -> None:
        if waited[0] < 0.5:
            raise OSError("Device or resource busy")
        remove(path)

    def sleep(seconds: float) -> None:
        waited[0] += seconds

    monkeypatch.setattr(Path, "rmdir", rmdir)
    monkeypatch.setattr("time.sleep", sleep)
    Cgroups(tmp_path, unified=True).remove("/knarr-x", kill=True)
    assert not group.exists()


def version_2(root: Path, controllers: str = "cpu memory pids") -> Cgroups:
    (root / "cgroup.controllers").write_text(controllers)
    return Cgroups.detect(root)


def test_a_limit_without_its_controller_is_an_error(tmp_path: Path) -> None:
    cgroups = version_2(tmp_path, "cpu pids")
    with pytest.raises(OSError, match="cgroup_enable=memory"):
        cgroups.create(POD, LIMITS)
    cgroups.create(POD, Limits(), pids=50)
    assert (tmp_path / POD[1:] / "pids.max").read_text() == "50"


def test_containers_get_only_the_settings_that_the_kernel_has(tmp_path: Path) -> None:
    cgroups = version_2(tmp_path)
    (tmp_path / "a").mkdir()
    (tmp_path / "a/memory.oom.group").touch()
    assert cgroups.container_settings() == {"memory.oom.group": "1"}
    (tmp_path / "a/memory.swap.max").touch()
    assert cgroups.container_settings() == {"memory.oom.group": "1", "memory.swap.max": "0"}


async def test_qos_groups_weigh_what_their_pods_request(tmp_path: Path) -> None:
    pod = {"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "500m"}}}]}}
    total = {"cpu": 4000, "memory": 1 << 30, "pid": 900}
    await QosGroups(version_2(tmp_path), "id", "cgroupfs", lambda: total, lambda: [pod, pod], Latch()).sync()
    files = ("cpu.weight", "memory.max", "pids.max", "burstable/cpu.weight", "besteffort/cpu.weight")
    values = [(tmp_path / "knarr-id/kubepods" / name).read_text() for name in files]
    assert values == ["157", str(1 << 30), "900", "39", "1"]


@pytest.mark.parametrize("driver", ["cgroupfs", "systemd"])
@pytest.mark.parametrize("hierarchies", [[""], ["memory", "blkio", "systemd"]], ids=["v2", "v1"])
def test_the_pods_of_an_agent_are_found_by_their_cgroups(tmp_path, driver, hierarchies):
    cgroups = Cgroups(tmp_path, unified=hierarchies == [""])
    assert cgroups.pod_uids("id", driver) == set()
    pods = {"a-1": "Guaranteed", "b-1": "Burstable", "c-1": "BestEffort"}
    for (uid, qos), hierarchy in zip(pods.items(), itertools.cycle(hierarchies)):
        (tmp_path / hierarchy / pod_cgroup_path("id", qos, uid, driver)[1:] / "pod-container").mkdir(parents=True)
        (tmp_path / hierarchy / pod_cgroup_path("other", qos, "d-1", driver)[1:]).mkdir(parents=True)
    assert cgroups.pod_uids("id", driver) == set(pods)


def test_with_the_systemd_driver_systemd_manages_the_groups(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    monkeypatch.setattr(slices, "_systemctl", lambda *words: calls.append(" ".join(words)))
    monkeypatch.setattr(slices, "SYSTEMD_DIR", tmp_path)
    units = tmp_path / "system"
    units.mkdir()
    cgroups, unit = version_2(tmp_path), "knarrid-kubepods-burstable-poduid_1.slice"
    path = pod_cgroup_path("id", "Burstable", "uid-1", "systemd")
    assert path == f"/knarrid.slice/knarrid-kubepods.slice/knarrid-kubepods-burstable.slice/{unit}"
    cgroups.create(path, LIMITS, 50)
    limits = "CPUWeight=4 CPUQuota=20% MemoryMax=67108864 TasksMax=50"
    assert calls == [f"start {unit}", f"set-property --runtime {unit} {limits}"]
    assert {each.name for each in units.iterdir()} == {"knarrid.slice.d", "knarrid-.slice.d"}

    scope = tmp_path / path[1:] / "cri-containerd-abc.scope"
    scope.mkdir(parents=True)
    (scope / "memory.current").write_text("7")
    assert cgroups.counters(f"{path}/abc").memory == 7
    emptied(scope)
    cgroups.remove_node("id")
    assert calls[2:] == ["stop knarrid.slice"] and not list(units.iterdir())


@pytest.mark.parametrize("pod_count", [1, 5, 20])
def test_a_namespace_that_forks_without_end_leaves_process_ids_for_the_others(pod_count: int) -> None:
    namespaces = {f"p{n}": "greedy" for n in range(pod_count)} | {"modest": "other"}
    used = dict.fromkeys(namespaces, 10)
    for _ in range(5):
        limits = compute_pid_limits(30_000, namespaces, used)
        used = limits | {"modest": 10}
    assert 26_000 < sum(used.values()) < 27_000 and limits["modest"] > 2500


def test_each_pod_of_a_full_node_can_start_many_threads_at_once() -> None:
    namespaces = {f"p{n}": "only" for n in range(110)}
    assert set(compute_pid_limits(30_000, namespaces, dict.fromkeys(namespaces, 50)).values()) == {50 + BURST}


@pytest.mark.parametrize(("pod_max", "first", "later"), [(None, BURST, 7000), (50, 50, 50)])
async def test_a_pods_cgroup_has_a_limit_of_processes_from_its_creation(tmp_path, pod_max, first, later) -> None:
    shares, file = PidShares(version_2(tmp_path), lambda: 8000, pod_max, dict), tmp_path / POD[1:] / "pids.max"
    await shares.configure_pod(POD, Limits())
    assert file.read_text() == str(first)
    shares.rebalance({POD: "default"})
    await shares.configure_pod(POD, Limits())
    assert file.read_text() == str(later)


def test_a_new_pod_is_told_that_its_namespace_has_no_process_ids_left() -> None:
    shares = PidShares(Mock(processes=lambda path: 1750 * (path == "forks")), lambda: 2000, None, dict)
    shares.rebalance({"forks": "a", "new": "a", "neighbour": "b"})
    shares.check_sandbox_headroom("neighbour")
    with pytest.raises(OSError, match="share of this node's process ids"):
        shares.check_sandbox_headroom("new")
