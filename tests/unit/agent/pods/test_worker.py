"""Goal: a worker follows its pod through shutdowns, evictions, resizes and changes of volumes. Method: a simulated
node."""

import asyncio
from asyncio import sleep
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods import interrupted
from knarr.agent.runtime import ContainerStats

from tests.unit.agent.pods.simulated_node import BROKEN, MOMENT, Volumes, now, simulated

TCP = {"tcpSocket": {"port": 80}, "periodSeconds": 1}
MIB = 1 << 20


def sized(cpu, memory):
    amounts = {"cpu": cpu, "memory": memory}
    return {"resources": {"requests": amounts, "limits": amounts}}


def claim(name, **more):
    return {"name": name, "persistentVolumeClaim": {"claimName": name, **more}}


@pytest.mark.parametrize(("policy", "phase"), [("Never", "Failed"), ("Always", "Running")])
@simulated
async def test_a_container_that_a_shutdown_stopped_has_not_succeeded(node, policy, phase):
    worker = await node.run({"livenessProbe": TCP}, restartPolicy=policy)
    node.runtime.seconds["stop_container"] = node.runtime.seconds["stop_sandbox"] = 2
    stopping = asyncio.create_task(worker.shut_down(7))
    await sleep(MOMENT)
    assert node.condition("Ready")["status"] == "False" and not stopping.done()
    node.runtime.calls["probe_tcp"].clear()
    await stopping
    assert [call[2] for call in node.runtime.calls["stop_container"]] == [7] and not node.runtime.calls["probe_tcp"]
    assert not node.runtime.all_sandboxes[0].ready
    assert (node.root / "pods/p/interrupted").exists() == (policy == "Never")
    await worker.flush_status()
    assert node.container()["state"]["terminated"]["reason"] == ("NodeShutdown" if policy == "Never" else "Completed")
    await node.restart()
    assert node.phase() == phase


@simulated
async def test_a_shutdown_ends_the_starts_in_progress(node):
    node.runtime.seconds["run_sandbox"] = 5
    worker = await node.run(restartPolicy="Never")
    await worker.shut_down(7)
    await sleep(10)
    assert not node.runtime.all_sandboxes and not (node.root / "pods/p/interrupted").exists()


def test_a_record_that_cannot_be_written_does_not_stop_the_shutdown(tmp_path):
    (tmp_path / "file").touch()
    interrupted.write(tmp_path / "file" / "record", ["a"])
    assert interrupted.read(tmp_path / "missing") == set()


@simulated
async def test_an_eviction_is_counted_once_and_can_be_hurried(node):
    worker = await node.run({"livenessProbe": TCP, "readinessProbe": {**TCP, "tcpSocket": {"port": 81}}})
    node.runtime.seconds["stop_container"] = 5
    worker.end_grace_period()
    worker.evict_gracefully("memory", "first", disruption=True)
    await sleep(MOMENT)
    node.runtime.calls["probe_tcp"].clear()
    worker.evict("disk", "second")
    await sleep(6)
    assert [call[2] for call in node.runtime.calls["stop_container"]] == [30, 2]
    assert {call[2] for call in node.runtime.calls["probe_tcp"]} == {81}
    assert (node.phase(), node.pod_status()["message"], node.messages("Evicted")) == ("Failed", "first", ["first"])
    assert node.condition("DisruptionTarget")["reason"] == "TerminationByKubelet"
    node.metrics.EVICTIONS.increment.assert_called_once_with("memory")


@simulated
async def test_a_deadline_fails_the_pod(node):
    await node.run(activeDeadlineSeconds=60)
    await sleep(58)
    assert node.phase() == "Running"
    await sleep(2)
    assert (node.phase(), node.pod_status()["reason"]) == ("Failed", "DeadlineExceeded")
    assert len(node.messages("DeadlineExceeded")) == 1


@simulated
async def test_an_empty_dir_is_measured_until_it_is_too_large(node):
    node.volumes.is_limited = True
    node.volumes.over_limit.side_effect = [None, None, ("cache", "1Mi")]
    await node.run()
    await sleep(15)
    assert node.phase() == "Running"
    await sleep(60)
    assert node.pod_status()["message"] == 'Usage of EmptyDir volume "cache" exceeds the limit "1Mi". '
    assert node.volumes.over_limit.call_count == 3


@simulated
async def test_a_container_waits_for_its_volumes_and_each_problem_is_reported_once(node):
    times = []
    outcomes = iter([{"v": "missing"}, {"v": "missing"}, {"v": "denied"}, {}])
    node.volumes.setup.side_effect = lambda _: times.append(now()) or next(outcomes)
    worker = await node.run()
    assert not node.runtime.all_containers and not worker.has_refreshed("v") and worker.has_refreshed("other")
    await sleep(60)
    assert [round(each - times[0], 1) for each in times] == [0, 0.5, 1.5, 3.5]
    assert [each.rpartition(" : ")[2] for each in node.messages("FailedMount")] == ["missing", "denied"]
    assert node.phase() == "Running" and worker.has_refreshed("v")


@simulated
async def test_mounted_volumes_stay_in_use_while_their_source_is_missing(node):
    node.volumes.renew_at = now() + 100
    worker = await node.run()
    node.volumes.setup.return_value = {"v": "missing"}
    await sleep(100)
    assert node.volumes.setup.await_count == 2 and not worker.has_refreshed("v")
    await node.exit("c0", 1)
    assert node.runtime.running(), "it restarts with the old content"
    await sleep(30)
    assert node.volumes.setup.await_count == 3


@pytest.mark.parametrize("field", ["labels", "annotations"])
@simulated
async def test_volumes_follow_the_pods_metadata_one_setup_at_a_time(node, field):
    worker = await node.run()
    await node.change()
    assert node.volumes.setup.await_count == 1

    async def slow_setup(_context):
        return await sleep(5, {})

    node.volumes.setup.side_effect = slow_setup
    for value in "12":
        await node.change(metadata={field: {"a": value}})
        assert not worker.has_refreshed("v") and node.volumes.setup.await_count == 2
    await sleep(10)
    assert node.volumes.setup.await_args.args[0].pod["metadata"][field] == {"a": "2"} and worker.has_refreshed("v")
    worker.objects_changed()
    assert not worker.has_refreshed("v")


@simulated
async def test_a_worker_knows_which_claims_it_uses(node):
    node.monkeypatch.setattr(Volumes, "has_set_up", lambda _, volume: volume == "set-up")
    volumes = [claim("data"), claim("shown", readOnly=True), {"name": "tmp", "ephemeral": {}}, {"name": "other"}]
    node.runtime.seconds["run_sandbox"] = 1
    worker = await node.run(volumes=volumes, restartPolicy="Never")

    def uses():
        cases = ("set-up", "ns/x"), ("new", "ns/data"), ("new", "other/data"), ("new", "ns/x")
        return [worker.uses_volume(*case) for case in cases]

    assert worker.writable_claims() == {"data", "p-tmp"}
    assert uses() == [True, False, False, False]
    await sleep(1)
    assert uses() == [True, True, False, False]
    is_shared = node.volumes.setup.await_args.args[0].is_in_use
    assert not is_shared("data")
    await node.run({"name": "second"}, name="q", volumes=[claim("data")])
    await sleep(1)
    assert is_shared("data") and not is_shared("shown")
    node.runtime.seconds["stop_container"] = 5
    await node.delete("q")
    assert not is_shared("data")
    await node.exit("c0", 0)
    assert uses() == [False] * 4


@simulated
async def test_a_pod_waits_for_its_share_of_the_disk(node):
    node.shared.check_disk_share.side_effect = ["full. 1", "full. 2", *[""] * 99]
    await node.run()
    assert (node.phase(), node.pod_status()["reason"]) == ("Pending", "NodeLimitExceeded")
    assert not node.volumes.setup.called and not node.runtime.all_sandboxes
    await sleep(11)
    assert (node.phase(), node.messages("NodeLimitExceeded")) == ("Running", ["No container can start: full. 1"])
    node.shared.check_disk_share.side_effect = ["full"] * 99
    await node.change(ephemeralContainers=[{"name": "e"}])
    assert "e" in node.runtime.running(), "a pod that has started is not checked"


@simulated
async def test_a_readiness_gate_of_another_writer_counts(node):
    await node.run(readinessGates=[{"conditionType": "lb"}])
    for status in ("False", "True"):
        assert node.condition("Ready")["status"] == "False"
        await node.api.patch(None, "p", {"status": {"conditions": [{"type": "lb", "status": status}]}}, "ns")
        await sleep(MOMENT)
    assert node.condition("Ready")["status"] == "True"
    await node.api.patch(None, "p", {"status": {"phase": "Pending"}}, "ns")
    await sleep(MOMENT)
    assert node.phase() == "Running"


@simulated
async def test_a_new_agent_keeps_containers_and_their_readiness(node):
    await node.run({"startupProbe": TCP, "readinessProbe": {**TCP, "failureThreshold": 3}})
    before = node.runtime.running()
    node.runtime.real.probe_tcp = AsyncMock(return_value=False)
    await node.restart()
    assert (node.runtime.running(), node.container()["ready"]) == (before, True)
    assert node.metrics.POD_START.observe.call_count == 1 and node.pools.containers.held("ns", "p") == 1
    await sleep(2)
    assert (node.container()["started"], node.container()["ready"]) == (True, False)
    await node.tasks.close()
    node.runtime.calls.clear()
    await sleep(5)
    assert not node.runtime.calls, "the probes end with their worker"


@simulated
async def test_a_pods_cgroup_stays_above_its_containers_during_a_resize(node):
    await node.run(sized("1", "200Mi"))
    configured = node.shared.pid_shares.configure_pod
    configured.reset_mock()
    await node.change(first=sized("2", "100Mi"))
    await sleep(MOMENT)
    steps = [(call.args[1].cpu_quota, call.args[1].memory) for call in configured.await_args_list]
    assert steps == [(200_000, 200 * MIB), (200_000, 100 * MIB)]
    assert [(call[2].cpu_quota, call[2].memory) for call in node.runtime.calls["update_container"]] == steps[1:]
    assert node.container()["resources"] == node.pod_status()["resources"] == sized("2", "100Mi")["resources"]
    assert [reason for reason, _ in node.events[2:]] == ["ResizeStarted", "ResizeCompleted"]
    assert node.condition("PodResizeInProgress") is None


@pytest.mark.parametrize("obstacle", ["runtime", "container", "pod"])
@simulated
async def test_a_resize_that_fails_is_reported_once_and_finished_by_the_next_agent(node, obstacle):
    await node.run(sized("1", "200Mi"))
    if obstacle == "runtime":
        node.runtime.errors["update_container"] = [BROKEN] * 9
    elif obstacle == "container":
        usage = ContainerStats(node.runtime.running()["c0"].id, 0, 0, 100 * MIB, 0, 0)
        node.runtime.real.stats = AsyncMock(return_value=[usage])
    else:
        node.shared.cgroups.working_set.return_value = 150 * MIB
    await node.change(first=sized("1", "100Mi"))
    await sleep(11)
    condition = node.condition("PodResizeInProgress")
    assert (condition["reason"], len(node.messages("ResizeError"))) == ("Error", 1)
    assert ("broken" if obstacle == "runtime" else f"attempting to set {obstacle}") in condition["message"]
    assert node.runtime.times("stats") == ([0] if obstacle == "pod" else [0, 5, 10])
    node.runtime.errors.clear()
    node.runtime.real.stats = AsyncMock(return_value=[])
    await node.restart()
    await sleep(MOMENT)
    assert node.messages("ResizeCompleted") and node.pod_status()["resources"]["limits"]["memory"] == "100Mi"


@simulated
async def test_a_resize_waits_for_room_unless_it_can_never_fit(node):
    await node.run(sized("1", "100Mi"))
    await node.run({"name": "second", **sized("2", "100Mi")}, name="q")
    await node.change(first=sized("5", "100Mi"))
    assert node.condition("PodResizePending")["reason"] == "Infeasible"
    await node.change(first=sized("3", "100Mi"))
    await sleep(20)
    assert node.condition("PodResizePending")["reason"] == "Deferred" and not node.runtime.calls["update_container"]
    assert (len(node.messages("ResizeInfeasible")), len(node.messages("ResizeDeferred"))) == (1, 1)
    await node.delete("q")
    await sleep(6)
    assert node.condition("PodResizePending") is None and node.container()["allocatedResources"]["cpu"] == "3"
    assert node.table.workers["p"].demands.requests[0] == 3000 and not node.runtime.calls["stats"]


@simulated
async def test_a_container_starts_only_after_its_pods_cgroup_has_grown(node):
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    await node.run({**sized("1", "100Mi"), "resizePolicy": policy})

    async def configure_slowly(*_):
        await sleep(3)

    node.shared.pid_shares.configure_pod.side_effect = configure_slowly
    await node.change(first=sized("1", "200Mi"))
    await sleep(7)
    assert node.messages("Killing") == ["Container c0 resize requires restart"]
    assert node.runtime.times("create_container") == [0, MOMENT + 6] and not node.runtime.calls["update_container"]


@pytest.mark.parametrize("has_record", [True, False], ids=["this release", "release 0.5"])
@simulated
async def test_a_post_start_hook_runs_again_only_if_a_restart_has_cut_it_off(node, has_record):
    node.runtime.seconds["exec_sync"] = 15
    await node.run({"lifecycle": {"postStart": {"exec": {"command": ["true"]}}}})
    (record,) = node.root.rglob("post-start-c0")
    if not has_record:
        record.unlink()
    await node.restart()
    assert node.container()["ready"] is not has_record
    await asyncio.sleep(20)
    await node.restart()
    assert node.container()["ready"] and node.container()["restartCount"] == 0
    assert len(node.runtime.calls["exec_sync"]) == 1 + has_record
