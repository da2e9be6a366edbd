"""Goal: pods stop and a node is removed in an order that loses no log line, and nothing of others is removed.
Method: every edge that would touch the host is a stand-in that notes its step. Directories are real and temporary."""

import asyncio
import json
import subprocess
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.node import leftovers, lost_node, orphans, shutdown, teardown
from knarr.agent.runtime import ContainerState, RuntimeCallError
from knarr.kits import polling
from knarr.kits.tasks import TaskHealth, TaskSet

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.unit.agent.node.fakes import Steps, config_in, container, worker

PODS = ["stop container", "logs", "stop sandbox", "remove sandbox"]
OWN = ["allow teardown", "start", *PODS, "images", "shim socket", "close", "stop", "shims"]
HOST = ["leftovers", "cgroups"]
FOLDERS = ["CSI", "kubelet", "unmount", "unmount", "CNI state"]


@pytest.fixture
def steps():
    return Steps()


@pytest.fixture
def runtime(steps):
    async def one(_labels):
        return [container("c")]

    names = ("stop_container", "stop_sandbox", "remove_sandbox", "close")
    return Fake(sandboxes=one, containers=one, **{name: steps.awaited(name.replace("_", " ")) for name in names})


@pytest.fixture
def containerd(tmp_path, steps, runtime, monkeypatch):
    own = Fake(dir=tmp_path / "containerd", run_dir=tmp_path / "run", endpoint="own", config_file="file")
    vars(own).update(start=steps.awaited("start"), stop=steps.awaited("stop"), kill_shims=steps.of("shims"))
    own.remove_shim_socket = steps.of("shim socket")
    for directory in (own.dir, own.run_dir, config_in(tmp_path).pods_dir):
        directory.mkdir(parents=True)
    shared = {
        "Containerd": lambda _: own,
        "Cgroups": Fake(detect=lambda: Fake(remove_node=steps.of("cgroups"))),
        "leftovers": Fake(remove=steps.of("leftovers")),
    }
    edges = {
        "cni": Fake(
            allow_teardown=steps.of("allow teardown"),
            force_teardown=steps.of("force"),
            remove_state=steps.of("CNI state"),
        ),
        "kubelet_directories": Fake(root=str, remove=steps.of("kubelet")),
        "mounts": Fake(unmount_below=steps.of("unmount")),
        "records": Fake(unmount_all=steps.of("CSI")),
        "registries": Fake(remove_docker_certificates=steps.of("certificates")),
        "UnpackedImages": lambda _: Fake(release_all=steps.awaited("images")),
        "collect_last_lines": steps.of("logs"),
    }
    for module, replaced in ((teardown, shared | edges), (lost_node, shared)):
        for name, edge in replaced.items():
            monkeypatch.setattr(module, name, edge)
    monkeypatch.setattr("knarr.agent.runtime.cri.CriRuntime", lambda endpoint, _: endpoint and runtime)
    monkeypatch.setattr("knarr.agent.daemons.docker.create_docker_runtime", lambda _: runtime)
    monkeypatch.setattr("knarr.agent.daemons.docker.wait_for_engine", steps.awaited("engine"))
    return own


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, OWN + HOST),
        ({"cri_endpoint": "unix:///other"}, [*PODS, "images", "close", *HOST]),
        ({"runtime": "docker"}, ["engine", *PODS, "close", "images", "certificates", *HOST]),
        ({"runtime": "hollow"}, []),
    ],
)
@on_jumping_clock
async def test_pods_go_before_their_network_and_their_files(tmp_path, steps, containerd, settings, expected):
    config = config_in(tmp_path, **settings)
    await teardown.drain_and_remove(config)
    assert steps == expected + FOLDERS
    assert (config.pods_dir.exists(), containerd.run_dir.exists(), containerd.dir.exists()) == (False, False, True)


@pytest.mark.parametrize("kind", ["cri", "docker"])
@on_jumping_clock
async def test_a_node_that_never_ran_starts_no_runtime(tmp_path, steps, containerd, kind):
    containerd.dir.rmdir()
    await teardown.drain_and_remove(config_in(tmp_path / "new", runtime=kind))
    assert steps == [*HOST, "CSI", "kubelet", "CNI state"]


@on_jumping_clock
async def test_a_sandbox_that_stays_keeps_the_files_unless_knarrs_own_plugins_remove_it(tmp_path, steps, containerd):
    steps.failures["stop sandbox"] = [RuntimeCallError("the add-on is gone")] * 2
    with pytest.raises(teardown.SandboxesRemain, match="the add-on is gone"):
        await teardown.drain_and_remove(config_in(tmp_path, cri_endpoint="unix:///other"))
    assert steps.take() == [*PODS[:3], "close"]
    await teardown.drain_and_remove(config_in(tmp_path))
    assert steps == [*OWN[:5], *OWN[-3:], "force", *OWN, *HOST, *FOLDERS]


def test_a_lost_node_takes_only_the_namespaces_on_its_bridge(tmp_path, steps, containerd, monkeypatch):
    known = [{"nsid": 1, "name": "pod"}, {"nsid": 2, "name": "foreign"}, {"nsid": 1}]
    listings = [[{"link_netnsid": 1}]] * 3 + [[]]
    edges = {
        "find_by_arguments": lambda *_: [Fake(signal=steps.of("kill"))],
        "remove_orphaned_containers": steps.of("Docker"),
        "ip": lambda *words, **_: steps.append(" ".join(words)),
        "ip_json": lambda *_: known,
        "list_links": lambda *_: listings.pop(0),
    }
    monkeypatch.setattr(polling, "time", Fake(monotonic=lambda: 0, sleep=steps.of("wait")))
    for name, edge in edges.items():
        monkeypatch.setattr(lost_node, name, edge)
    steps.failures["Docker"] = [RuntimeCallError("not installed")]
    lost_node.remove_lost_node(config_in(tmp_path), "id")
    assert steps == ["kill", "shims", "Docker", "cgroups", "netns delete pod", "wait", "wait", "leftovers", *FOLDERS]
    assert not (tmp_path / "agent").exists()


CHAIN = {"chain": {"name": "OUTPUT"}}


@pytest.mark.parametrize(
    ("state", "table", "expected"),
    [
        ({}, [CHAIN], ["ip link", "table", "results", "iptables -w", "iptables -w", "nft -f"]),
        ({"has_bridge": False}, [CHAIN, {"rule": {}}], ["table", "results", "iptables -w", "iptables -w"]),
        (
            {"failing": "iptables"},
            [{"chain": {"name": "DOCKER"}}],
            ["ip link", "table", "results", "iptables -w", "iptables -w"],
        ),
        ({"failing": "nft"}, [], ["ip link", "table", "results", "iptables -w", "iptables -w"]),
        ({"failing": "ip"}, [], ["ip link"]),
        ({"has_pods": True}, [], []),
        ({"cri_endpoint": "unix:///other"}, [], []),
    ],
)
def test_only_an_unused_bridge_an_empty_table_and_empty_directories_go(
    tmp_path, steps, monkeypatch, state, table, expected
):
    def run(command, **_):
        if command[0] == "ip6tables-save":
            raise FileNotFoundError
        outputs = {"-t": ":CNI-HOSTPORT-DNAT - [0:0]\n", "--json": json.dumps({"nftables": table})}
        if command[1] not in outputs:
            steps.append(" ".join(command[:2]))
        assert command[:5] != ("nft", "--json", "list", "table", "ip6")
        return subprocess.CompletedProcess(
            command, int(command[0] == state.get("failing")), outputs.get(command[1]), ""
        )

    def links(_show, kind, _name):
        return state.get("has_bridge", True) if kind == "dev" else state.get("has_pods")

    (tmp_path / "empty").mkdir()
    monkeypatch.setattr(leftovers.subprocess, "run", run)
    monkeypatch.setattr(leftovers, "list_links", links)
    monkeypatch.setattr(leftovers, "masquerade", Fake(remove=steps.of("table")))
    monkeypatch.setattr(leftovers, "remove_cni_results", steps.of("results"))
    monkeypatch.setattr(leftovers, "FOLDERS", (tmp_path, tmp_path / "empty"))
    leftovers.remove(config_in(tmp_path, cri_endpoint=state.get("cri_endpoint", "")))
    assert (steps, (tmp_path / "empty").exists()) == (expected, "cri_endpoint" in state)


@on_jumping_clock
async def test_an_orphan_loses_its_files_only_after_its_sandbox_and_its_csi_volumes(
    tmp_path, steps, runtime, monkeypatch
):
    async def release(_uid):
        steps.of("release")()
        published.clear()

    published = ["orphan"]
    monkeypatch.setattr(orphans, "teardown", steps.of("files"))
    node = Fake(shutting_down=True, health=TaskHealth())
    facts = Fake(instance="i", pods_dir=tmp_path, real=True, cgroup_driver="cgroupfs")
    remover = orphans.OrphanRemover(
        runtime=runtime,
        logs=Fake(finish_pod=steps.awaited("logs"), remove_pod=steps.awaited("log files")),
        csi=Fake(has_volumes=published.__contains__, release=release),
        cgroups=Fake(remove=steps.of("cgroup")),
        facts=lambda: facts,
        node=node,
        table={"known"},
        tasks=TaskSet("test"),
        pod_stopped=steps.of("stopped"),
    )

    async def after_seeing(*uids):
        for uid in uids:
            remover.remove_if_unknown(uid)
        await asyncio.sleep(10)
        return steps.take()

    assert await after_seeing("orphan") == []
    node.shutting_down = False
    steps.failures = {"stop sandbox": [RuntimeCallError("busy")], "release": [OSError("no driver")]}
    assert await after_seeing("known", "orphan", "orphan") == PODS[:3]
    assert await after_seeing("orphan") == [
        *PODS,
        "stopped",
        "log files",
        "release",
        "release",
        "log files",
        "files",
        *["cgroup"] * 3,
    ]


@on_jumping_clock
async def test_a_sweep_removes_only_the_cgroups_of_unknown_pods_and_goes_on_after_an_error():
    def remove(path, _kill):
        if "stuck" in path:
            raise OSError("systemd does not respond")
        removed.add(path.rpartition("/pod")[2])

    removed = set()
    node = Fake(shutting_down=True)
    remover = orphans.OrphanRemover(
        runtime=None,
        logs=None,
        csi=None,
        cgroups=Fake(pod_uids=lambda *_: ["known", "stuck", "deleted"], remove=remove),
        facts=lambda: Fake(instance="i", cgroup_driver="cgroupfs"),
        node=node,
        table={"known"},
        tasks=None,
        pod_stopped=None,
    )
    await remover.sweep_cgroups()
    assert removed == set()
    node.shutting_down = False
    await remover.sweep_cgroups()
    assert removed == {"deleted"}


@on_jumping_clock
async def test_critical_pods_stop_last_and_nothing_delays_a_shutdown_for_ever():
    stopped = []

    def pod(name, seconds, priority=0):
        async def shut_down(grace):
            stopped.append((name, grace, elapsed()))
            await asyncio.sleep(seconds)

        return worker(name, spec={"priority": priority}, shut_down=shut_down, flush_status=asyncio.Event().wait)

    pods = [pod("dns", 3, 2_000_000_000), pod("web", 1), pod("stuck", 9999)]
    await shutdown.stop_pods(pods.copy)
    assert (stopped, elapsed()) == ([("web", 420, 0), ("stuck", 420, 0), ("dns", 90, 440)], 448)


@on_jumping_clock
async def test_an_agent_without_pods_stops_the_running_containers_with_their_grace():
    async def listed(_labels):
        long = container("long", annotations={shutdown.POD_GRACE: "9999"})
        return [container("plain"), long, container("ended", ContainerState.EXITED)]

    async def stop(name, grace):
        graces[name] = grace
        raise RuntimeCallError("gone")

    graces = {}
    await shutdown.stop_containers(Fake(containers=listed, stop_container=stop), "i")
    assert graces == {"plain": 30, "long": 420}
