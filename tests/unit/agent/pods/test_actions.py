"""Goal: a pod's actions survive the failures of the runtime, and leave nothing behind. Method: a simulated node."""

from asyncio import sleep
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.devices.allocations import Allocation, ContainerEdits
from knarr.agent.devices.errors import AllocationFailed
from knarr.agent.images.pull import ImageError
from knarr.agent.pods import isolation
from knarr.agent.pods.container_start import SandboxUnusable
from knarr.agent.pods.env import ConfigError
from knarr.agent.runtime import ContainerState, ExecResult, RuntimeCallError
from knarr.agent.volumes import MountLost

from tests.unit.agent.pods.simulated_node import BROKEN, GONE, MOMENT, Volumes, simulated

HOOK = {"exec": {"command": ["hook"]}}


def waiting(node):
    state = node.container()["state"]["waiting"]
    return state["reason"], state.get("message")


@simulated
async def test_a_pod_is_prepared_started_and_removed_without_a_trace(node):
    limits = {"cpu": "1", "memory": "1Gi", "hugepages-2Mi": "4Mi"}
    node.object["status"]["allocatable"]["hugepages-2Mi"] = "1Gi"
    shared = node.shared
    shared.devices.prepare_container.return_value = {"a/gpu": Allocation(("0",), ContainerEdits(env={"GPU": "0"}))}
    worker = await node.run({"resources": {"limits": limits, "requests": limits}})
    assert [reason for reason, _ in node.events] == ["Created", "Started"]
    assert (node.phase(), node.condition("Ready")["status"], worker.image_ids()) == ("Running", "True", ["sha256:a"])
    [(_, _, spec, sandbox)] = node.runtime.calls["create_container"]
    group = sandbox.cgroup_parent
    shared.pid_shares.check_sandbox_headroom.assert_called_once_with(group)
    assert shared.pid_shares.configure_pod.await_args.args[1].memory == 1 << 30
    shared.cgroups.limit_pod_huge_pages.assert_called_once_with(group, {2 << 20: 4 << 20})
    assert node.huge_pages.limit_container_huge_pages.call_args.args[1] == {2 << 20: 4 << 20}
    assert dict(spec.env) == {"GPU": "0"}
    assert [mount.container_path for mount in spec.mounts] == ["/etc/hosts", "/dev/termination-log"]
    assert f"{node.pod_status()['podIP']}\tp\n" in (node.root / "pods/p/etc-hosts").read_text()
    assert (node.root / "logs/ns_p_p/c0").is_dir()
    needed = shared.devices.prepare_pod, shared.devices.add_health, shared.secure_pod, shared.logs.expect
    assert all(each.called for each in (*needed, shared.logs.observe, shared.objects.use, shared.objects.synced))
    assert node.pools.containers.held("ns", "p") == 1 and node.metrics.POD_START.observe.call_count == 1

    await node.delete()
    assert not (node.api.pods or node.table.workers or node.runtime.all_sandboxes or node.runtime.all_containers)
    assert (node.phase(), node.messages("Killing")) == ("Succeeded", ["Stopping container c0"])
    shared.cgroups.remove.assert_called_once_with(group, True)
    for forget in (shared.objects.forget, shared.tokens.forget, shared.images.forget, shared.logs.remove_pod):
        forget.assert_called_with("p")
    shared.pod_stopped.assert_called_once_with("p")
    assert node.volumes.teardown.await_count == 1 and node.volumes.release.called
    assert (node.pools.containers.held("ns", "p"), node.pools.pod_bytes.held("ns", "p")) == (0, 0)
    operations = [call.args[1] for call in node.metrics.POD_WORKER.observe.call_args_list]
    assert (operations[0], operations[-1]) == ("create", "kill")


@simulated
async def test_a_finished_pod_keeps_only_its_records(node):
    node.volumes.teardown.side_effect = [OSError("busy"), None]
    worker = await node.run(restartPolicy="Never")
    await worker.remove_dead()
    (node.root / "pods/p/containers/c0/0").write_text("done")
    await node.exit("c0", 0)
    assert (node.phase(), node.container()["state"]["terminated"]["message"]) == ("Succeeded", "done")
    assert not (worker.is_finished_and_idle or worker.is_running() or node.shared.cgroups.remove.called)
    assert node.volumes.teardown.await_count == 1
    await sleep(3)
    assert worker.is_finished_and_idle and node.shared.objects.forget.called and not worker.connected_sandboxes()
    assert (await worker.volume_statistics(), worker.volume_states()) == ([], [])
    assert len(node.runtime.all_containers) == 1
    await node.manager.remove_dead()
    assert not node.runtime.all_containers and not worker.containers


@simulated
async def test_a_sandbox_is_tried_again_with_a_growing_delay(node):
    node.runtime.errors["run_sandbox"] = [BROKEN] * 3
    await node.run()
    await sleep(5)
    assert node.runtime.times("run_sandbox") == [0, 0.5, 1.5, 3.5]
    assert node.messages("FailedCreatePodSandBox") == ["Failed to create pod sandbox: broken"] * 3
    assert not node.messages("SandboxChanged")
    node.runtime.calls.clear()
    node.runtime.errors["run_sandbox"] = [BROKEN]
    node.runtime.kill_sandbox()
    await sleep(2)
    assert node.runtime.times("run_sandbox") == [0, 0.5] and node.messages("SandboxChanged")
    assert (node.container()["restartCount"], [each.ready for each in node.runtime.all_sandboxes]) == (1, [False, True])


@simulated
async def test_a_sandbox_whose_response_was_lost_is_replaced(node):
    node.runtime.errors["sandbox"] = [BROKEN]
    await node.run()
    await sleep(2)
    assert (node.phase(), [each.attempt for each in node.runtime.all_sandboxes]) == ("Running", [1])
    assert not node.messages("SandboxChanged")


@simulated
async def test_only_the_hosts_network_works_without_the_pod_network(node):
    node.shared.check_network.return_value = "no plugin"
    await node.run(name="host", hostNetwork=True)
    await node.run()
    assert (node.phase("host"), node.pod_status("host")["podIP"], node.phase()) == ("Running", "10.0.0.1", "Pending")
    assert node.messages("FailedCreatePodSandBox")[0].endswith("network is not ready: no plugin")


@simulated
async def test_a_pod_waits_for_its_runtime_class(node):
    node.shared.objects.get.return_value = None
    await node.run(runtimeClassName="safe")
    assert node.messages("FailedCreatePodSandBox")[0].endswith('runtimeclass.node.k8s.io "safe" not found')
    node.shared.objects.get.return_value = {"handler": "kata"}
    await sleep(2)
    assert node.runtime.calls["run_sandbox"][0][1].runtime_handler == "kata"


@pytest.mark.parametrize("has_run", [False, True])
@simulated
async def test_a_failed_allocation_fails_only_a_pod_that_has_never_run(node, has_run):
    node.shared.devices.prepare_pod.side_effect = AllocationFailed("no GPU")
    entry = {"name": "c0", "state": {"running": {"startedAt": "before"}} if has_run else {}}
    await node.run(status={"containerStatuses": [entry]})
    assert node.pod_status().get("reason") == (None if has_run else "UnexpectedAdmissionError")
    reasons = {reason for reason, _ in node.events}
    assert reasons == {"FailedCreatePodSandBox" if has_run else "UnexpectedAdmissionError"}


@pytest.mark.parametrize(("call", "delay"), [("stop_container", 1), ("stop_sandbox", 2)])
@simulated
async def test_a_stop_that_fails_is_repeated_after_a_pause(node, call, delay):
    await node.run()
    node.runtime.errors[call] = [BROKEN] * 2
    await node.delete()
    assert node.api.pods
    await sleep(5)
    assert node.runtime.times(call) == [0, delay, 2 * delay] and not node.api.pods
    assert node.messages("FailedKillPod") == ["error killing pod: broken"] * 2


@pytest.mark.parametrize("call", ["stop_container", "volumes"])
@simulated
async def test_an_unexpected_error_is_reported_and_its_action_repeated(node, call):
    node.runtime.errors[call] = [ValueError("bug")]
    node.volumes.setup.side_effect = [ValueError("bug"), {}] if call == "volumes" else None
    await node.run()
    await sleep(1)
    assert node.phase() == "Running"
    await node.delete()
    await sleep(1)
    assert node.messages("FailedSync") == ["error syncing pod: ValueError: bug"] and not node.api.pods
    node.events.clear()


@pytest.mark.parametrize("call", ["remove_container", "remove_sandbox"])
@simulated
async def test_old_runs_and_their_sandbox_are_removed_despite_a_failure(node, call):
    worker = await node.run()
    node.runtime.errors[call] = [BROKEN]
    node.runtime.kill_sandbox()
    await sleep(1)
    await node.exit("c0", 1)
    assert waiting(node)[0] == "CrashLoopBackOff"
    await sleep(20)
    assert node.messages("BackOff") == ["Back-off restarting failed container c0 in pod p_ns(p)"]
    assert node.runtime.times(call) == [0, 2]
    assert [each.attempt for each in node.runtime.all_containers] == [1, 2]
    assert list(worker.sandboxes) == [each.id for each in node.runtime.all_sandboxes] and len(worker.sandboxes) == 1


@simulated
async def test_a_container_that_cannot_start_waits_and_says_why(node):
    node.runtime.errors["start_container"] = [RuntimeCallError("rpc error: no shell", details="no shell")]
    await node.run()
    assert (waiting(node), node.messages("Failed")) == (("RunContainerError", "no shell"), ["Error: no shell"])
    await sleep(11)
    assert (node.runtime.times("start_container"), node.container()["restartCount"]) == ([0, 10], 1)


@pytest.mark.parametrize("is_removed", [False, True])
@simulated
async def test_a_container_is_not_blamed_for_the_death_of_its_sandbox(node, is_removed):
    node.runtime.seconds["create_container"] = 1
    await node.run()
    node.runtime.kill_sandbox(event=False)
    if is_removed:
        await node.runtime.remove_sandbox(node.runtime.all_sandboxes[0].id)
    await sleep(3)
    assert (node.runtime.times("create_container"), node.phase()) == ([0, 1], "Running")


@simulated
async def test_the_leftover_of_an_unfinished_creation_is_replaced(node):
    create = node.runtime.real.create_container

    async def create_twice(sandbox_id, spec, sandbox):
        node.runtime.real.create_container = create
        await create(sandbox_id, replace(spec, attempt=7), sandbox)
        await create(sandbox_id, spec, sandbox)
        raise RuntimeCallError('name "c0" is reserved for "x"')

    node.runtime.real.create_container = create_twice
    await node.run()
    assert [(each.attempt, each.state.value) for each in node.runtime.all_containers] == [
        (7, "created"),
        (0, "running"),
    ]
    node.runtime.errors["create_container"] = [RuntimeCallError('name "c0" is reserved for "x"')]
    await node.run(name="other")
    assert node.container("other")["state"]["waiting"]["reason"] == "CreateContainerError"


@pytest.mark.parametrize(
    ("method", "error", "reason", "event"),
    [
        ("mount_images", ImageError("ErrImagePull", "bad", 0), "ErrImagePull", ("Failed", "Error: ErrImagePull")),
        ("container_mounts", MountLost("bad"), "CreateContainerConfigError", ("FailedMount", "bad")),
        ("container_mounts", OSError("bad"), "CreateContainerConfigError", ("Failed", "Error: bad")),
    ],
)
@simulated
async def test_a_failed_preparation_shows_in_the_status_and_in_an_event(node, method, error, reason, event):
    node.monkeypatch.setattr(Volumes, method, Mock(side_effect=error))
    await node.run()
    assert (waiting(node), node.events) == ((reason, "bad"), [event])


@simulated
async def test_only_a_wrong_configuration_is_tried_again_when_an_object_changes(node):
    node.shared.devices.prepare_container.side_effect = [ConfigError("no"), {}, {}]
    node.runtime.errors["create_container"] = [BROKEN]
    await node.run()
    for _ in range(2):
        node.table.objects_changed("p")
        await sleep(MOMENT)
    assert (waiting(node), node.volumes.setup.await_count) == (("CreateContainerError", "broken"), 3)


@pytest.mark.parametrize("is_assigned", [True, False])
@simulated
async def test_a_container_starts_only_in_its_pods_user_namespace(node, is_assigned):
    ids = range(1 << 20, 17 << 16)
    users = node.shared.user_namespaces
    users.assign.side_effect = lambda spec: replace(spec, namespaces=replace(spec.namespaces, host_ids=ids))
    users.is_assigned.side_effect = [is_assigned, True]
    await node.run(hostUsers=False)
    assert [call[1].namespaces.host_ids for call in node.runtime.calls["run_sandbox"]] == [ids] * (2 - is_assigned)
    assert [call[2].namespaces.host_ids for call in node.runtime.calls["create_container"]] == [ids]
    assert [call.args[0].namespaces.host_ids for call in users.starting.call_args_list] == [ids] * (3 - is_assigned)


@simulated
async def test_a_label_that_the_node_ignores_is_reported(node):
    await node.run({"securityContext": {"seLinuxOptions": {"level": "s0"}}}, initContainers=[{"name": "i"}])
    assert len(node.messages("SELinuxDisabled")) == 1


@simulated
async def test_an_ephemeral_container_joins_its_running_target(node):
    await node.run({}, {})
    await node.exit("c1", 1)
    await node.change(ephemeralContainers=[{"name": "e", "targetContainerName": "c1"}, {"name": "f"}])
    targets = {call[2].name: call[2].namespaces.target for call in node.runtime.calls["create_container"]}
    assert (targets["e"], targets["f"]) == (node.runtime.running()["c1"].id, "")


@pytest.mark.parametrize("code", [0, 1])
@simulated
async def test_a_container_runs_only_after_its_post_start_hook(node, code):
    node.runtime.seconds["exec_sync"] = 5
    node.runtime.real.exec_sync = AsyncMock(return_value=ExecResult(code, b"", b""))
    await node.run(
        {"lifecycle": {"postStart": HOOK}, "readinessProbe": {"tcpSocket": {"port": 1}}}, restartPolicy="Never"
    )
    assert waiting(node)[0] == "ContainerCreating" and not node.runtime.calls["probe_tcp"]
    await sleep(5)
    assert (bool(node.runtime.running()), node.container()["ready"]) == (not code, not code)
    assert (len(node.messages("FailedPostStartHook")), node.messages("Killing")) == (
        code,
        ["FailedPostStartHook"] * code,
    )


@simulated
async def test_a_deletion_ends_a_start_that_hangs(node):
    node.runtime.seconds["exec_sync"] = node.runtime.seconds["stop_container"] = 3
    node.runtime.errors["exec_sync"] = [BROKEN]
    await node.run({"lifecycle": {"postStart": HOOK}})
    await node.delete()
    await sleep(4)
    assert not node.api.pods and not node.messages("FailedPostStartHook")


@pytest.mark.parametrize("call", ["run_sandbox", "create_container"])
@simulated
async def test_nothing_is_created_for_a_pod_that_was_evicted_meanwhile(node, call):
    node.runtime.seconds[call] = 5
    worker = await node.run()
    worker.evict("memory", "low on memory")
    await sleep(10)
    assert node.phase() == "Failed" and not node.runtime.all_containers
    assert len(node.runtime.all_sandboxes) == (call == "create_container")


@simulated
async def test_a_pre_stop_hook_uses_up_grace_and_a_shorter_grace_period_wins(node):
    node.runtime.seconds["stop_container"] = 5
    await node.run({"lifecycle": {"preStop": {"sleep": {"seconds": 10}}}})
    await node.delete(grace=100)
    await sleep(10)
    await node.delete(grace=200)
    await node.delete(grace=20)
    await sleep(6)
    assert [call[2] for call in node.runtime.calls["stop_container"]] in ([90, 20], [91, 20])  # It is rounded up.
    assert len(node.messages("Killing")) == 1 and not node.api.pods


@simulated
async def test_a_pod_that_is_gone_from_the_api_stops_at_once_and_reports_nothing(node):
    worker = await node.run()
    node.api.patch = node.api.delete = AsyncMock()
    node.runtime.seconds["stop_container"] = 1
    node.api.remove("p")
    assert worker.ended and not worker.is_running()
    await sleep(2)
    assert [call[2] for call in node.runtime.calls["stop_container"]] == [2]
    assert not (node.api.patch.called or node.table.workers or node.runtime.all_sandboxes)


@simulated
async def test_a_container_that_vanishes_while_it_stops_is_forgotten(node):
    worker = await node.run()
    node.runtime.real._events.put_nowait = lambda _: None
    node.runtime.errors["container"] = [GONE]
    worker.evict("memory", "low on memory")
    await sleep(MOMENT)
    assert (node.phase(), worker.containers) == ("Failed", {})


@simulated
async def test_a_restart_of_all_containers_is_on_disk_before_the_first_kill(node):
    rule = {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}
    await node.run({"restartPolicy": "Never", "restartPolicyRules": [rule]}, {}, restartPolicy="Never")
    before = {each.id for each in node.runtime.all_containers}
    node.runtime.seconds["stop_container"] = 5
    await node.exit("c0", 42)
    assert set((node.root / "pods/p/superseded").read_text().split()) == before
    assert node.condition("AllContainersRestarting")["status"] == "True"
    await node.restart()
    await sleep(6)
    assert {name: each.attempt for name, each in node.runtime.running().items()} == {"c0": 1, "c1": 1}
    assert node.container()["lastState"]["terminated"]["reason"] == "RestartingAllContainers"


@simulated
async def test_an_exit_during_the_start_is_not_missed(node):
    inspect = node.runtime.real.container

    async def exit_before_the_response(container_id):
        record = await inspect(container_id)
        if record.state is ContainerState.RUNNING:
            node.runtime.exit("c0", 3)
            await sleep(0.01)
        return record

    node.runtime.real.container = exit_before_the_response
    await node.run(restartPolicy="Never")
    assert node.phase() == "Failed"


@pytest.mark.parametrize(
    ("policy", "code", "written", "expected"),
    [
        ("FallbackToLogsOnError", 1, "", "panic\n"),
        ("FallbackToLogsOnError", 1, "own", "own"),
        ("FallbackToLogsOnError", 0, "", None),
        ("File", 1, "", None),
    ],
)
@simulated
async def test_the_log_stands_in_for_a_missing_termination_message(node, policy, code, written, expected):
    await node.run({"terminationMessagePolicy": policy}, restartPolicy="Never")
    (node.root / "logs/ns_p_p/c0/0.log").write_text("2026-01-01T00:00:00Z stderr F panic\n")
    (node.root / "pods/p/containers/c0/0").write_text(written)
    await node.exit("c0", code)
    assert node.container()["state"]["terminated"].get("message") == expected


@simulated
async def test_the_files_of_a_container_are_replaced_and_open_to_its_user(node):
    stale = node.root / "pods/p/containers/c0/0"
    stale.parent.mkdir(parents=True)
    stale.write_text("stale")
    hosts = node.root / "pods/p/etc-hosts"
    hosts.write_text("x" * 2000)
    hosts.chmod(0o600)
    await node.run()
    assert (stale.read_text(), stale.stat().st_mode & 0o777, hosts.stat().st_mode & 0o777) == ("", 0o666, 0o644)
    assert "xx" not in hosts.read_text()


@simulated
async def test_a_name_is_never_reused_even_if_the_restart_count_is_behind(node):
    await node.run()
    [(_, sandbox_id, spec, sandbox)] = node.runtime.calls["create_container"]
    node.runtime.exit("c0", 1)
    for name, attempt in (("c0", 5), ("other", 8)):
        await node.runtime.real.create_container(sandbox_id, replace(spec, name=name, attempt=attempt), sandbox)
    await node.restart()
    assert (node.runtime.running()["c0"].attempt, node.container()["restartCount"]) == (6, 1)


@pytest.mark.parametrize("errors", [[], [BROKEN]])
@simulated
async def test_a_container_in_an_unknown_state_never_runs_twice(node, errors):
    await node.run({}, {})
    lost = node.runtime.running()["c0"]
    node.runtime.real._containers[lost.id] = replace(lost, state=ContainerState.UNKNOWN)
    node.runtime.errors["stop_container"] = list(errors)
    await node.restart()
    await sleep(3)
    assert [call[1] for call in node.runtime.calls["stop_container"]] == [lost.id] and len(
        node.messages("Killing")
    ) == 1
    assert ("c0" in node.runtime.running()) == (not errors)


@simulated
async def test_the_sandbox_ends_containers_that_were_being_started(node):
    node.runtime.seconds["container"] = 5
    worker = await node.run()
    worker.evict("memory", "low on memory")
    await sleep(10)
    assert not node.runtime.running() and node.phase() == "Failed"


@simulated
async def test_a_container_that_mounts_its_own_hosts_file_keeps_it(node):
    node.monkeypatch.setattr(Volumes, "container_mounts", lambda _self, _container, _sources, files: tuple(files))
    node.monkeypatch.setattr(isolation, "enforce", lambda _pod, _container, spec, _support: spec)
    await node.run({"volumeMounts": [{"name": "v", "mountPath": path} for path in ("/data", "etc/hosts/")]})
    assert node.phase() == "Running" and not (node.root / "pods/p/etc-hosts").exists()


@simulated
async def test_a_restart_of_all_containers_includes_one_that_is_being_created(node):
    async def pull(_uid, container, *_):
        return await sleep(5 if container["name"] == "c1" else 0, ("sha256:a", None))

    node.shared.images.ensure.side_effect = pull
    rule = {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}
    await node.run({"restartPolicy": "Never", "restartPolicyRules": [rule]}, {}, restartPolicy="Never")
    await node.exit("c0", 42)
    await sleep(12)
    assert {name: each.attempt for name, each in node.runtime.running().items()} == {"c0": 1, "c1": 1}


@simulated
async def test_an_unusable_sandbox_is_replaced_once(node):
    await node.run()
    node.shared.secure_pod.side_effect = SandboxUnusable("ContainerCreating", "no CNI result")
    await node.exit("c0", 1)
    await sleep(120)
    assert len(node.runtime.calls["run_sandbox"]) == 2 and waiting(node)[1] == "no CNI result"
    node.shared.secure_pod.side_effect = None
    await sleep(60)
    assert "running" in node.container()["state"]


@simulated
async def test_an_unusable_sandbox_stays_while_a_container_runs_in_it(node):
    await node.run({}, {})
    node.shared.secure_pod.side_effect = SandboxUnusable("ContainerCreating", "no CNI result")
    await node.exit("c0", 1)
    await sleep(120)
    assert len(node.runtime.calls["run_sandbox"]) == 1 and waiting(node)[1] == "no CNI result"
