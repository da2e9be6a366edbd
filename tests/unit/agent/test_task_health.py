"""Goal: no failure in the agent goes unseen or stays for good. Method: a hollow node in which one function raises for a
while; the Node's conditions and the pods are observed."""

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from knarr.agent.node.status import describe_failures
from knarr.agent.runtime import Image, RuntimeCallError
from knarr.kits.tasks import TaskFailure

from tests.cluster.agent.node import TestNode


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[TestNode]:
    monkeypatch.setattr("knarr.kits.tasks.RESTART_SECONDS_FIRST", 0.02)
    monkeypatch.setattr("knarr.kits.tasks.RECOVERY_SECONDS", 0.1)
    monkeypatch.setattr("knarr.agent.node.status.STATUS_PERIOD_SECONDS", 0.05)
    monkeypatch.setattr("knarr.agent.pods.pleg.LIST_SECONDS", 0.02)
    monkeypatch.setattr("knarr.agent.pods.pleg.LIST_SECONDS_WITHOUT_EVENTS", 0.02)
    async with TestNode(tmp_path, "hollow") as made:
        yield made


def broken(*_: object, **__: object) -> None:
    raise ValueError("bug")


@pytest.mark.parametrize(
    ("function", "task"), [("pods.pleg.Pleg.relist", "container-list"), ("node.status.measure", "node-status")]
)
async def test_the_node_is_not_ready_while_a_critical_task_fails(node: TestNode, function: str, task: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(f"knarr.agent.{function}", broken)
        await node.api.until(lambda: node.condition("Ready") == ("False", f"{task}: ValueError: bug"))
    await node.api.until(lambda: (node.condition("Ready")[0], node.condition("TasksFailing")[0]) == ("True", "False"))


@pytest.mark.parametrize(
    ("function", "task"),
    [
        ("pods.manager.admit", "pod/default/p/admission"),
        ("pods.step.step", "pod/default/p"),
        ("pods.container_start.ContainerStarter.start", "pod/default/p"),
        ("volumes.PodVolumes.setup", "pod/default/p"),
        ("pods.status_reporter.Reporter._patch", "pod/default/p/status"),
    ],
)
async def test_a_failing_pod_is_named_and_retried_on_a_ready_node(node: TestNode, function: str, task: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(f"knarr.agent.{function}", broken)
        node.run("p", {})
        await node.api.until(lambda: node.condition("TasksFailing") == ("True", f"{task}: ValueError: bug"))
        assert node.condition("Ready")[0] == "True"
    await node.until_ready("p")
    await node.api.until(lambda: node.condition("TasksFailing")[0] == "False")


async def test_a_kill_that_raised_is_repeated(node: TestNode) -> None:
    node.run("p", {})
    await node.until_ready("p")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("knarr.agent.runtime.hollow.HollowRuntime.stop_container", broken)
        node.api.delete("pods", "p")
        event = ("Warning", "FailedSync", "error syncing pod: ValueError: bug")
        await node.api.until(lambda: event in node.api.events("p"))
    await node.until_gone("p")


async def test_a_pod_says_which_object_it_waits_for(node: TestNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.referenced_objects.SYNC_SECONDS", 0.05)
    monkeypatch.setattr("knarr.client.informer.Informer.list", broken)
    node.run("p", {"envFrom": [{"secretRef": {"name": "s"}}]})
    await node.api.until(lambda: any('could not read Secret "s"' in event[2] for event in node.api.events("p")))


def test_many_failing_pods_do_not_hide_a_critical_task() -> None:
    failures = {f"pod/{n}": TaskFailure("x", critical=False) for n in range(50)}
    message = describe_failures(failures | {"routes": TaskFailure("y", critical=True)})
    assert message.startswith("routes: y; pod/0: x; ") and message.endswith("; and 41 more")


async def test_an_image_that_cannot_be_removed_does_not_stop_eviction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with TestNode(tmp_path, "hollow", eviction_hard={"nodefs.available": "1Ei"}) as node:
        monkeypatch.setattr("knarr.agent.node.pressure.worth_evicting", lambda victims, *_, **__: victims)
        assert node.agent is not None
        node.run("p", {})
        await node.until_ready("p")
        monkeypatch.setattr("knarr.agent.images.garbage_collection.select_images", lambda *_: [Image("held")])
        monkeypatch.setattr(node.agent.runtime, "remove_image", AsyncMock(side_effect=RuntimeCallError("in use")))
        await node.agent.keeper.check()
        await node.api.until(lambda: node.status("p").get("reason") == "Evicted")
