"""Goal: the node runs the pods that fit, and knows what an earlier agent has left. Method: a simulated node."""

from asyncio import sleep
from dataclasses import replace
from unittest.mock import Mock

import pytest
from knarr.agent.pods import limits, manager, pleg
from knarr.agent.pods.podspec import AGENT_LABEL, POD_UID, TRIAL_UID
from knarr.agent.runtime import SandboxSpec
from knarr.kits.shares import FairBudget

from tests.unit.agent.pods.simulated_node import BROKEN, GONE, MOMENT, simulated

ONE_POD = limits.WORKER_BYTES * 19 // 10


def room_for_one_pod(node):
    node.pools.pod_bytes = FairBudget(4 * ONE_POD, ONE_POD, 0)


@simulated
async def test_a_host_port_is_held_until_its_pod_has_ended(node):
    ports = {"ports": [{"containerPort": 80, "hostPort": 8080}]}
    await node.run(ports, restartPolicy="Never", annotations={"a": "b"})
    await node.run(ports, name="late")
    assert node.pod_status("late")["message"].startswith("Pod was rejected: Predicate NodePorts failed")
    assert len(node.messages("NodePorts")) == 1 and not node.status.read.called and node.pods_changed.called
    assert [port[2] for port in node.table.host_ports()] == [8080]
    assert [pod["metadata"]["name"] for pod in node.table.active_pods()] == ["p"]
    assert list(node.table.cgroups(node.facts).values()) == ["ns"]
    assert [node.table.annotations(uid) for uid in ("p", "late", "none")] == [{"a": "b"}, {}, None]
    await node.exit("c0", 0)
    await node.run(ports, name="next")
    assert node.phase("next") == "Running"


@pytest.mark.parametrize(("labels", "phase"), [({"disk": "ssd"}, "Running"), ({}, "Failed")])
@simulated
async def test_the_nodes_labels_are_read_again_before_a_rejection(node, labels, phase):
    node.status.read.side_effect = lambda: node.object["metadata"].update(labels=labels)
    await node.run(nodeSelector={"disk": "ssd"})
    assert node.phase() == phase


@simulated
async def test_pods_that_have_started_or_ended_are_not_admitted_again(node):
    await node.run()
    node.object["status"]["allocatable"]["pods"] = "0"
    await node.restart(lambda: setattr(node.pools, "pod_bytes", FairBudget(1, 1, 0)))
    assert node.phase() == "Running" and "p" in node.table.workers and not node.manager.unclaimed_records
    assert node.shared.devices.restore.await_args.args == (node.runtime.all_containers,)
    assert node.restored_sandboxes == node.runtime.all_sandboxes
    await node.restart()
    await node.run(name="done", status={"phase": "Succeeded"})
    assert not node.messages("OutOfpods")


@simulated
async def test_no_pod_starts_during_a_shutdown(node):
    node.status.shutting_down = True
    await node.run()
    assert "p" not in node.table and not node.pools.pod_bytes.held("ns", "p")


@simulated
async def test_the_remains_of_deleted_pods_are_removed(node):
    await node.run()
    await node.run({"name": "other"}, name="deleted")
    node.monkeypatch.setattr(manager, "pods_on_disk", lambda _: ["p", "deleted", "files", "parked"])
    node.orphans.is_orphan.side_effect = lambda uid: uid not in node.table
    await node.restart(lambda: node.api.pods.pop("deleted"))
    room_for_one_pod(node)
    node.pools.pod_bytes.set("ns", "p", ONE_POD)
    await node.run(name="parked", status={"phase": "Succeeded"})
    await node.manager.remove_orphans()
    node.orphans.remove_if_unknown.assert_called_once_with("deleted")
    assert [call.args[0] for call in node.orphans.remove_files.await_args_list] == ["deleted", "files"]
    node.shared.pod_stopped.assert_called_once_with("files")
    assert not node.messages(limits.REASON)
    for _ in range(2):
        await node.manager.remove_dead()
    node.orphans.remove.assert_awaited_once_with("parked")


@simulated
async def test_pods_beyond_the_share_of_memory_wait_their_turn(node):
    room_for_one_pod(node)
    for name in ("p", "second", "third", "deleted", "removed"):
        await node.run({"name": name}, name=name)
    await node.change("second")
    assert list(node.table.workers) == ["p"] and "third" in node.table and len(node.messages(limits.REASON)) == 4
    node.api.remove("removed")
    await node.delete("deleted")
    await sleep(2)
    assert list(node.api.pods) == ["p", "second", "third"] and list(node.table.parked) == ["second", "third"]
    node.api.pods["second"]["metadata"]["resourceVersion"] = "999"  # The watch is behind.
    await node.delete("p")
    await sleep(2)
    assert list(node.runtime.running()) == ["third"]
    await node.change("second")
    await node.delete("third")
    await sleep(2)
    assert list(node.runtime.running()) == ["second"] and not node.table.parked
    assert not node.orphans.remove_if_unknown.called and not node.status.health.failures


@simulated
async def test_finished_pods_make_room_and_can_still_serve_their_logs(node):
    room_for_one_pod(node)
    node.pools.finished_pod_bytes = FairBudget(4 * ONE_POD, ONE_POD, 0)
    for name in ("kept", "parked"):
        await node.run(name=name, restartPolicy="Never")
        await node.exit("c0", 0)
        await sleep(2)
    assert (list(node.table.workers), list(node.table.parked)) == (["kept"], ["parked"])
    assert await node.manager.load_parked("ns", "kept") is None
    view = await node.manager.load_parked("ns", "parked")
    assert [each.labels[POD_UID] for each in view.containers.values()] == ["parked"]
    pod = node.api.pods.pop("parked")
    assert await node.manager.load_parked("ns", "parked") is None
    node.api.pods["parked"] = pod
    node.api.remove("parked")
    node.orphans.remove_if_unknown.assert_called_once_with("parked")
    await node.delete("kept")
    assert not (node.table.parked or node.pools.finished_pod_bytes.held("ns", "kept"))


@pytest.mark.parametrize("is_deleted", [False, True])
@simulated
async def test_a_pod_whose_admission_raises_is_tried_again_in_its_newest_revision(node, is_deleted):
    admit = Mock(side_effect=ValueError("bug"))
    node.monkeypatch.setattr(manager, "admit", admit)
    await node.run()
    await node.change(first={"name": "renamed"})
    assert node.messages("FailedSync") == ["error syncing pod: ValueError: bug"] and "p" in node.table
    node.events.clear()
    if is_deleted:
        node.api.remove("p")
    admit.configure_mock(side_effect=None, return_value=None)
    await sleep(5)
    assert list(node.runtime.running()) == ([] if is_deleted else ["renamed"])
    assert not node.table.retrying and not node.status.health.failures


@simulated
async def test_a_list_finds_what_no_event_has_told(node):
    worker = await node.run({}, {}, restartPolicy="Never")
    for uid in ("stranger", TRIAL_UID):
        await node.runtime.run_sandbox(SandboxSpec(uid, "ns", uid, 0, labels={AGENT_LABEL: "i"}))
    node.runtime.real._events.put_nowait = lambda _: None
    node.runtime.exit("c0", 3)
    await node.runtime.remove_container(node.runtime.running()["c1"].id)
    node.runtime.calls.clear()
    node.tasks.spawn(node.pleg.run_lists())
    await sleep(29)
    assert "running" in node.container()["state"]
    await sleep(32)
    assert node.container()["state"]["terminated"]["exitCode"] == 3 and node.runtime.times("containers") == [0, 30]
    assert {call.args[0] for call in node.orphans.remove_if_unknown.call_args_list} == {"stranger"}
    assert set(worker.containers) == {each.id for each in node.runtime.all_containers}
    assert not node.runtime.calls["sandbox"], "what has not changed is not inspected"


@simulated
async def test_a_dead_sandbox_keeps_its_address_while_a_container_runs_in_it(node):
    worker = await node.run()
    address = node.pod_status()["podIP"]
    node.runtime.seconds["stop_container"] = 5
    node.runtime.kill_sandbox(event=False)
    await node.pleg.relist()
    await sleep(MOMENT)
    assert [(each.ready, each.ips) for each in worker.connected_sandboxes()] == [(False, (address,))]
    await sleep(5)
    assert [each.attempt for each in worker.connected_sandboxes()] == [1] and node.pod_status()["podIP"] != address


@pytest.mark.parametrize("states", [[True], [False, True]], ids=["running", "created and then running"])
@simulated
async def test_a_sandbox_that_is_listed_before_it_has_an_address_is_not_stopped(node, states):
    worker = await node.run()
    (old,) = worker.sandboxes.values()
    node.runtime.seconds["run_sandbox"] = 5
    node.runtime.kill_sandbox(event=False)
    await node.pleg.relist()
    await sleep(2)
    node.runtime.calls.clear()
    for ready in states:
        unfinished = replace(old, id="unfinished", attempt=1, ready=ready, ips=())
        worker.on_relist({**worker.sandboxes, unfinished.id: unfinished}, worker.containers)
        await sleep(1)
    await sleep(5)
    assert not node.runtime.calls["stop_sandbox"]
    assert [each.attempt for each in worker.connected_sandboxes()] == [1]


@simulated
async def test_a_list_that_is_older_than_the_worker_changes_nothing(node):
    worker = await node.run(restartPolicy="Never")
    stale = node.runtime.all_containers

    async def list_slowly(_labels):
        await node.exit("c0", 0)
        await node.run({"name": "new"}, name="new")
        return stale

    node.runtime.real.containers = list_slowly
    worker.on_relist = Mock()
    await node.pleg.relist()
    assert not worker.on_relist.called and node.table.workers["new"].is_running()


@pytest.mark.parametrize(("error", "is_failure"), [(BROKEN, True), (GONE, False)])
@simulated
async def test_lists_that_keep_failing_make_the_node_unhealthy(node, error, is_failure):
    await node.run(restartPolicy="Never")
    node.runtime.real._events.put_nowait = lambda _: None
    node.runtime.exit("c0", 0)
    node.runtime.errors["container"] = [error] * (pleg.LIST_FAILURES_MAX + 1)
    node.tasks.supervise("lists", node.pleg.run_lists, health=node.status.health)
    await sleep(pleg.LIST_SECONDS + pleg.LIST_FAILURES_MAX - 1.5)
    assert not node.status.health.failures
    await sleep(1)
    assert bool(node.status.health.failures) == is_failure
    await sleep(3)
    assert not node.status.health.failures and node.phase() == "Succeeded"


@simulated
async def test_without_events_the_runtime_is_listed_every_second(node):
    async def events():
        await node.runtime.info()
        return
        yield

    node.runtime.events = events
    node.runtime.errors["info"] = [BROKEN] * 3
    await node.restart()
    node.runtime.calls["containers"].clear()
    node.tasks.spawn(node.pleg.run_lists())
    await sleep(4.5)
    assert (node.runtime.times("info"), node.runtime.times("containers")) == ([0, 0.2, 0.6, 1.4], [0, 1, 2, 3])


@simulated
async def test_only_the_newest_exits_of_unknown_containers_are_remembered(node):
    node.monkeypatch.setattr(pleg, "UNKNOWN_EXITS_MAX", 2)
    for container_id in "abc":
        node.runtime.real._events.put_nowait(container_id)
    await sleep(MOMENT)
    assert [node.pleg.exited_during_start(each) for each in "abcc"] == [False, True, True, False]


@simulated
async def test_an_event_may_come_before_the_runtimes_record(node):
    await node.run()
    node.runtime.real._events.put_nowait(node.runtime.all_sandboxes[0].id)
    await sleep(0.1)
    node.runtime.kill_sandbox(event=False)
    await sleep(1)
    assert [each.ready for each in node.runtime.all_sandboxes] == [False, True]


@pytest.mark.parametrize(
    ("status", "trace", "has_worker"),
    [
        ({"phase": "Running", "startTime": "before"}, "", True),
        ({"phase": "Pending"}, "stopped sandbox", True),
        ({"phase": "Pending"}, "", False),
        ({"phase": "Failed", "startTime": "before"}, "stopped sandbox", False),
        ({"phase": "Failed"}, "sandbox", True),
        ({"phase": "Failed"}, "directory", True),
    ],
)
@simulated
async def test_a_pod_that_an_earlier_agent_has_not_cleaned_up_is_never_parked(node, status, trace, has_worker):
    if trace == "directory":
        (node.root / "pods/p").mkdir(parents=True)
    elif trace:
        await node.runtime.run_sandbox(SandboxSpec("p", "ns", "p", 0, labels={AGENT_LABEL: "i"}))
        if trace == "stopped sandbox":
            node.runtime.kill_sandbox(event=False)
    await node.manager.read_runtime()
    node.pools.pod_bytes = FairBudget(1, 1, 0)
    assert (await node.run(status=status) is not None) == has_worker


@simulated
async def test_a_worker_is_busy_until_its_last_status_is_stored_and_again_when_it_is_deleted(node):
    worker = await node.run(restartPolicy="Never")
    patch = node.api.patch

    async def patch_slowly(*arguments, **options):
        await sleep(5)
        return await patch(*arguments, **options)

    node.api.patch = patch_slowly
    await node.exit("c0", 0)
    assert node.volumes.teardown.called and not worker.is_finished_and_idle
    await sleep(15)
    assert worker.is_finished_and_idle
    node.api.remove("p")
    assert not worker.is_finished_and_idle
