"""Goal: the agent starts and stops containers as kubelet does. Method: the whole agent with a hollow runtime, whose
calls are recorded or held back."""

import asyncio
import copy
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.runtime import ContainerState, ExecResult, RuntimeCallError

from tests.cluster.agent.node import TestNode
from tests.support.polling import until

HOUR = 3600


@pytest.fixture
async def node(tmp_path):
    async with TestNode(tmp_path, "hollow") as made:
        yield made


def spy(node, call):
    wrapped = AsyncMock(wraps=getattr(node.agent.runtime, call))
    setattr(node.agent.runtime, call, wrapped)
    return wrapped


def change(node, edit):
    changed = copy.deepcopy(node.api.get("pods", "p"))
    edit(changed["spec"])
    changed["metadata"]["generation"] += 1
    node.api.put("pods", changed)


def waiting(node):
    return node.container("p").get("state", {}).get("waiting", {})


class SlowStops:
    """Containers take until `done` to stop. asked: their grace periods, in the order of the calls."""

    def __init__(self, node):
        self.asked, self.done = {}, asyncio.Event()
        self._runtime, self._stop = node.agent.runtime, node.agent.runtime.stop_container
        self._runtime.stop_container = self.stop

    async def stop(self, container_id, grace):
        self.asked.setdefault((await self._runtime.container(container_id)).name, grace)
        await self.done.wait()
        await self._stop(container_id, grace)


async def run_with_sidecars(node):
    hook = {"lifecycle": {"preStop": {"exec": {"command": ["drain"]}}}}
    sidecars = [{"name": name, "restartPolicy": "Always", **hook} for name in "ab"]
    node.run("p", {}, initContainers=sidecars, terminationGracePeriodSeconds=HOUR)
    await node.until_ready("p")
    node.agent.runtime.exec_sync = AsyncMock(return_value=ExecResult(0, b"", b""))
    return SlowStops(node)


async def test_sidecars_run_their_hooks_at_once_and_stop_last(node) -> None:
    stops = await run_with_sidecars(node)
    node.api.delete("pods", "p", grace=HOUR)
    await until(lambda: node.agent.runtime.exec_sync.await_count == 2 and stops.asked)
    assert list(stops.asked) == ["c0"]
    stops.done.set()
    await node.until_gone("p")
    assert list(stops.asked) == ["c0", "b", "a"]


async def test_sidecars_get_no_grace_period_of_their_own(node) -> None:
    stops = await run_with_sidecars(node)
    node.api.delete("pods", "p", grace=1)
    await until(lambda: len(stops.asked) == 3)
    assert stops.asked == {"c0": 2, "a": 2, "b": 2}, "the least that any container gets"
    stops.done.set()


async def test_a_command_cannot_use_a_binary_variable(node) -> None:
    node.api.put("secrets", {"metadata": {"name": "s"}, "data": {"KEY": "Yf/+Yg==", "TEXT": "w6k="}})
    node.run("p", {"envFrom": [{"secretRef": {"name": "s"}}], "args": ["$(KEY)"]})
    await node.api.until(lambda: waiting(node).get("reason") == "CreateContainerError")
    assert waiting(node)["message"].endswith("variable that is not valid UTF-8")


async def test_a_failed_pull_names_the_missing_secrets(node) -> None:
    node.agent.runtime.pull_image = AsyncMock(side_effect=RuntimeCallError("denied"))
    node.run("p", {"image": "private"}, imagePullSecrets=[{"name": "none"}])
    text = "Unable to retrieve some image pull secrets (none); attempting to pull the image may not succeed."
    await node.until_event("p", "Warning", "FailedToRetrieveImagePullSecret", text)


async def test_each_exit_is_counted_once(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.metrics.TERMINATIONS", counter := Mock())
    node.run("p", {}, initContainers=[{"name": "i"}])
    await node.until_ready("p")
    node.api.delete("pods", "p", grace=1)
    await node.until_gone("p")
    counted = [call.args for call in counter.increment.call_args_list]
    assert counted == [("init_container", "0", "Completed"), ("container", "0", "Completed")]


async def test_a_new_image_does_not_wait_for_the_back_off_of_the_old_one(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.images.pull.SHOW_ERROR_SECONDS", HOUR)
    node.agent.runtime.pull_image = AsyncMock(side_effect=RuntimeCallError("not found"))
    node.run("p", {"image": "typo"})
    await node.api.until(lambda: waiting(node).get("reason") == "ErrImagePull")
    change(node, lambda spec: spec["containers"][0].update(image="right:1"))
    await node.until_ready("p")


async def test_a_volume_that_no_container_mounts_need_not_exist(node) -> None:
    node.run("p", {}, volumes=[{"name": "v", "secret": {"secretName": "missing"}}])
    await node.until_ready("p")
    debugger = {"name": "e", "image": "i:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    change(node, lambda spec: spec.update(ephemeralContainers=[debugger]))
    await node.until_event("p", "Warning", "Failed", 'Error: cannot find volume "v" to mount into container "e"')


async def test_a_privileged_ephemeral_container_can_join_an_unprivileged_pod(node) -> None:
    created = spy(node, "create_container")
    node.run("p", {})
    await node.until_ready("p")
    debugger = {"name": "e", "image": "i:1", "securityContext": {"privileged": True}}
    change(node, lambda spec: spec.update(ephemeralContainers=[debugger]))
    await until(lambda: created.await_count == 2)
    assert [call.args[2].security.privileged for call in created.await_args_list] == [False, True]


async def test_containers_get_the_group_of_their_persistent_volume(node, monkeypatch) -> None:
    volume = {"metadata": {"annotations": {"pv.beta.kubernetes.io/gid": "1234"}}, "spec": {}}
    monkeypatch.setattr("knarr.agent.pods.state.volume_of", AsyncMock(return_value=volume))
    created = spy(node, "create_container")
    claim = {"name": "v", "persistentVolumeClaim": {"claimName": "d"}}
    node.run("p", {}, volumes=[claim], securityContext={"fsGroup": 7})
    await node.until_ready("p")
    assert created.await_args.args[1].security.supplemental_groups == (7, 1234)


async def test_a_pod_waits_for_a_volume_of_another_node_until_the_labels_match(node, monkeypatch) -> None:
    term = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["7"]}]}
    volume = {"metadata": {"name": "pv"}, "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}
    monkeypatch.setattr("knarr.agent.pods.state.volume_of", AsyncMock(return_value=volume))
    created = spy(node, "create_container")
    node.run("p", {}, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "d"}}])
    cause = 'NodeAffinity check failed for PersistentVolume "pv": no matching NodeSelectorTerms'
    await node.until_event("p", "Warning", "FailedMount", f'MountVolume.SetUp failed for volume "v" : {cause}')
    assert not created.await_count
    labelled = copy.deepcopy(node.api.get("nodes", node.agent.config.node_name))
    labelled["metadata"]["labels"]["disk"] = "7"
    node.api.put("nodes", labelled)
    await node.until_ready("p")


async def test_a_claim_is_in_use_while_another_pod_runs_with_it(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.state.volume_of", AsyncMock(return_value={"spec": {}}))
    for name in ("database", "backup"):
        node.run(name, {}, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": name}}])
        await node.until_ready(name)
    (backup,) = (worker._context() for worker in node.agent.workers.values() if worker.name == "default/backup")
    assert (backup.is_in_use("database"), backup.is_in_use("backup")) == (True, False)
    node.api.delete("pods", "database")
    await node.until_gone("database")
    assert not backup.is_in_use("database")


async def test_a_container_in_an_unknown_state_is_stopped_before_the_next_one_starts(node) -> None:
    node.run("p", {})
    await node.until_ready("p")
    (worker,), (container,) = node.agent.workers.values(), await node.agent.runtime.containers()
    stops, created = SlowStops(node), spy(node, "create_container")
    worker.on_container_change(replace(container, state=ContainerState.UNKNOWN))
    await until(lambda: stops.asked)
    assert created.await_count == 0
    stops.done.set()
    await node.api.until(lambda: node.container("p")["restartCount"] == 1 and node.ready("p"))


async def test_a_critical_pod_is_not_evicted(node) -> None:
    node.run("critical", {}, priority=2_000_000_000)
    node.run("p", {})
    await asyncio.gather(node.until_ready("critical"), node.until_ready("p"))
    for worker in node.agent.workers.values():
        worker.evict("memory.available", "over its limit")
    await node.until_ended("p")
    assert node.ready("critical")


async def test_a_memory_limit_is_not_lowered_below_the_usage(node, monkeypatch) -> None:
    def condition():
        return next((c for c in node.status("p")["conditions"] if c["type"] == "PodResizeInProgress"), {})

    def limit(memory):
        change(node, lambda spec: spec["containers"][0].update(resources={"limits": {"memory": memory}}))

    updated = spy(node, "update_container")
    node.run("p", {"resources": {"limits": {"memory": "64Mi"}}})
    await node.until_ready("p")
    limit("4Mi")
    await node.api.until(lambda: condition().get("reason") == "Error")
    assert condition()["message"].endswith("memory limit (4194304) below current usage (8388608)")
    limit("16Mi")
    await node.api.until(lambda: not condition())
    assert [call.args[1].memory for call in updated.await_args_list] == [16 << 20]


async def test_a_resize_waits_for_the_container_that_it_restarts(node, monkeypatch) -> None:
    policy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]
    node.run("p", {"resources": {"limits": {"cpu": "100m"}}, "resizePolicy": policy})
    await node.until_ready("p")
    stops, check = SlowStops(node), AsyncMock()
    monkeypatch.setattr("knarr.agent.pods.resize_actions.Resizer._check_memory", check)
    change(node, lambda spec: spec["containers"][0].update(resources={"limits": {"cpu": "200m"}}))
    await until(lambda: stops.asked)
    stops.done.set()
    await node.api.until(lambda: node.container("p")["restartCount"] == 1)
    assert check.await_count == 1


async def test_a_job_whose_container_exits_cleanly_after_a_failed_liveness_probe_runs_again(node) -> None:
    results = iter([ExecResult(1, b"", b"")])
    node.agent.runtime.exec_sync = AsyncMock(side_effect=lambda *_: next(results, ExecResult(0, b"", b"")))
    node.run("p", {"livenessProbe": {"exec": {"command": ["alive"]}, "failureThreshold": 1}}, restartPolicy="OnFailure")
    await node.api.until(lambda: node.container("p").get("restartCount") or node.status("p")["phase"] == "Succeeded")
    assert (node.status("p")["phase"], node.container("p")["restartCount"]) == ("Running", 1)


async def test_a_hook_that_outlasts_the_grace_period_is_reported(node) -> None:
    node.run("p", {"lifecycle": {"preStop": {"sleep": {"seconds": HOUR}}}})
    await node.until_ready("p")
    node.api.delete("pods", "p", grace=1)
    await node.until_event("p", "Warning", "FailedPreStopHook", "PreStopHook failed")


async def test_what_does_not_fit_into_resolv_conf_is_reported(node) -> None:
    servers, searches = [f"192.0.2.{n}" for n in range(4)], [f"s{n}" for n in range(33)]
    node.run("p", {}, dnsPolicy="None", dnsConfig={"nameservers": servers, "searches": searches})
    for text in (
        "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: "
        + " ".join(servers[:3]),
        "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: "
        + " ".join(searches[:32]),
    ):
        await node.until_event("p", "Warning", "DNSConfigForming", text)


async def test_a_new_image_that_cannot_start_fails_a_pod_that_never_restarts(node) -> None:
    node.run("p", {}, restartPolicy="Never")
    await node.until_ready("p")
    runtime, start = node.agent.runtime, node.agent.runtime.start_container

    async def fail(container_id):
        await start(container_id)
        runtime._exit(container_id, 128)
        raise RuntimeCallError("no such file")

    runtime.start_container = fail
    change(node, lambda spec: spec["containers"][0].update(image="other:1"))
    await node.until_ended("p")
    assert (node.status("p")["phase"], node.container("p")["restartCount"]) == ("Failed", 1)


async def test_a_container_that_lacks_a_secret_is_pulled_again_only_when_it_can_start(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.step.CRASH_BACKOFF_FIRST", 0.01)
    monkeypatch.setattr("knarr.agent.images.repeated_pulls.DELAY_FIRST", HOUR)
    pulls, looks = spy(node, "pull_image"), spy(node, "image")
    node.run("p", {"imagePullPolicy": "Always", "envFrom": [{"secretRef": {"name": "late"}}]})
    await until(lambda: looks.await_count > 6)
    assert pulls.await_count == 1
    node.api.put("secrets", {"metadata": {"name": "late"}, "data": {}})
    await node.until_ready("p")
    assert pulls.await_count == 2
