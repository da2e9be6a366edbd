"""Goal: a running pod gets other resources where its node has them, and its status says why not. Method: a table for
what hinders; the whole agent with hollow containers against a small API."""

import copy
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from knarr.agent.pods import resize
from knarr.agent.pods.admission import PodRequirements, demands
from knarr.agent.pods.observed import Rejection
from knarr.agent.pods.resize_actions import Resizer
from knarr.agent.runtime import Container, ContainerState, Limits

from tests.cluster.agent.node import TestNode
from tests.unit.agent.pods.test_pod_lifecycle import change as change_spec

NODE = {"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "10"}}}


def asks(cpu: str, memory: str = "32Mi") -> dict[str, Any]:
    return {"requests": {"cpu": cpu, "memory": memory}, "limits": {"memory": "1Gi"}}


def pod(cpu: str, **status: Any) -> dict[str, Any]:
    spec = {"containers": [{"name": "c", "image": "i", "resources": asks(cpu)}]}
    return {"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": spec, "status": status}


@pytest.mark.parametrize(
    ("cpu", "taken", "expected"),
    [
        ("1", 1000, None),
        (
            "1500m",
            1000,
            ("OutOfcpu", "Node didn't have enough resource: cpu, requested: 1500, used: 1000, capacity: 2000"),
        ),
        ("3", 0, (resize.INFEASIBLE, "Node didn't have enough capacity: cpu, requested: 3000, capacity: 2000")),
    ],
)
def test_what_hinders(cpu: str, taken: int, expected: tuple[str, str] | None) -> None:
    others = [PodRequirements((taken, 0, 0), frozenset())]
    assert resize.check_resize(pod(cpu), NODE, others) == (expected and Rejection(*expected))


def test_an_agent_that_begins_anew_knows_what_was_given_from_the_status() -> None:
    entry = {
        "name": "c",
        "state": {"running": {}},
        "resources": asks("100m"),
        "allocatedResources": {"cpu": "0.2", "memory": "32Mi"},
    }
    wanted = pod("500m", containerStatuses=[entry])
    given = resize.allocated_resources(wanted)
    assert given["c"]["requests"]["cpu"] == "0.2"
    seen = resize.with_allocated_resources(wanted, given)
    assert seen["spec"]["containers"][0]["resources"] == given["c"] and wanted == pod("500m", containerStatuses=[entry])
    assert resize.with_allocated_resources(wanted, {"c": asks("0.5")}) is wanted


def test_pod_level_resources_are_recovered_from_the_status_without_the_overhead() -> None:
    subject = pod("100m")
    subject["spec"] |= {"resources": asks("200m"), "overhead": {"cpu": "15m", "memory": "9Mi"}}
    subject["status"] = resize.status_totals(subject)
    assert subject["status"]["allocatedResources"] == {"cpu": "215m", "memory": "41Mi"}
    subject["spec"]["resources"] = asks("900m")
    allocated = resize.with_allocated_resources(subject, resize.allocated_resources(subject))
    assert allocated["spec"]["resources"] == asks("200m")


@pytest.mark.parametrize("state", ["running", "waiting"])
@pytest.mark.parametrize("reported", [{}, {"requests": {"cpu": "10m"}}])
def test_a_new_agent_grants_no_part_of_a_pending_resize(state: str, reported: dict[str, Any]) -> None:
    subject = pod("50", containerStatuses=[{"name": "c", "state": {state: {}}, "resources": reported}])
    assert resize.same_resources(resize.allocated_resources(subject)["c"], reported)


def test_a_new_agent_does_not_take_the_sum_of_limits_for_a_pod_level_limit() -> None:
    subject = pod("100m", containerStatuses=[{"name": "c", "resources": asks("100m")}])
    subject["spec"]["containers"].append({"name": "unlimited"})
    subject["status"] |= resize.status_totals(subject)
    subject["spec"]["resources"] = {"limits": {"memory": "4Gi"}}
    assert resize.allocated_resources(subject)[resize.POD_LEVEL]["limits"] == {}


async def test_a_pending_resize_takes_no_room_after_a_restart_of_the_agent(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        node.run("p", {"resources": asks("100m")})
        await node.until_ready("p")
        await node.stop_agent()
        change_spec(node, lambda spec: spec["containers"][0].update(resources=asks("1000")))
        await node.start_agent()
        await node.api.until(lambda: any(c.get("reason") == "Infeasible" for c in node.status("p")["conditions"]))
        node.run("q", {"resources": asks("100m")})
        await node.until_ready("q")


def test_a_new_agent_leaves_inherited_limits_as_they_are() -> None:
    for reported in (asks("100m"), asks("100m") | {"limits": {"cpu": "1", "memory": "1Gi"}}):
        entry = {"name": "c", "containerID": "x://id", "state": {"running": {}}, "resources": reported}
        subject = pod("100m", containerStatuses=[entry])
        subject["spec"]["resources"] = {"limits": {"cpu": "1"}}
        resizer = Resizer(Mock(), subject, Mock(), Mock())
        running = Container("id", "s", "c", 0, ContainerState.RUNNING, 1)
        assert resizer.allocate(subject, 0) is subject and not resizer.outdated_containers(subject, {"id": running})


def test_deferred_resizes_get_room_by_priority_class_and_age() -> None:
    def request(uid: str, since: int, priority: int = 0, cpu: str = "1200m", **status: str) -> resize.DeferredResize:
        subject = pod(cpu, **status)
        subject["metadata"]["uid"], subject["spec"]["priority"] = uid, priority
        return resize.DeferredResize(subject, since)

    queue = [request("a", 4, 9), request("b", 3, qosClass="Guaranteed"), request("c", 1), request("d", 2)]
    too_large, held = request("e", 0, 99, "1900m"), dict.fromkeys("abcde", demands(pod("100m")))
    while queue:
        granted = [each for each in queue if resize.check_in_turn(each, NODE, held, [too_large, *queue]) is None]
        assert granted == [queue.pop(0)]


def test_who_is_restarted_and_how_much_room_there_is_meanwhile() -> None:
    container = {"resources": asks("1"), "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]}
    assert resize.needs_restart(container, asks("2")) and not resize.needs_restart(container, asks("1", "64Mi"))
    assert resize.max_limits(Limits(2, 100, 10, 5), Limits(4, 50, 10, 0)) == Limits(4, 100, 10, 0)


async def test_hollow_pods_are_resized_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.resize_actions.RETRY_SECONDS", 0.1)
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        cpus = node.agent.node.machine.cpus

        def change(name: str, **resources: Any) -> None:
            changed = copy.deepcopy(node.api.get("pods", name)) or {}
            changed["spec"]["containers"][0]["resources"] = resources
            changed["metadata"]["generation"] += 1
            node.api.put("pods", changed)

        def state(name: str) -> tuple[str, str, str]:
            """What it runs with, what it was given, and why there is not more."""
            entry = node.container(name)
            why = {c["type"]: c.get("reason", "") for c in node.status(name)["conditions"] if "Resize" in c["type"]}
            given = entry.get("allocatedResources") or {}
            return entry["resources"]["requests"]["cpu"], given.get("cpu", ""), why.get("PodResizePending", "")

        policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
        node.run("p", {"resources": asks("100m"), "resizePolicy": policy})
        node.run("q", {"resources": asks("500m")})
        await node.until_ready("p")
        await node.until_ready("q")
        change("p", **asks("200m"))
        await node.api.until(lambda: state("p") == ("200m", "200m", ""))
        await node.api.until(lambda: any(reason == "ResizeCompleted" for _, reason, _ in node.api.events("p")))
        assert node.container("p")["restartCount"] == 0
        change("p", **asks("1000"))
        await node.api.until(lambda: state("p") == ("200m", "200m", "Infeasible"))
        change("p", **asks(f"{cpus * 1000 - 100}m"))
        await node.api.until(lambda: state("p") == ("200m", "200m", "Deferred"))
        node.api.delete("pods", "q", grace=0)
        await node.api.until(lambda: state("p") == (f"{cpus * 1000 - 100}m",) * 2 + ("",))
        change("p", **asks(f"{cpus * 1000 - 100}m", "64Mi"))
        await node.api.until(lambda: node.container("p")["restartCount"] == 1)
        await node.until_ready("p")
        assert node.container("p")["resources"]["requests"]["memory"] == "64Mi"


async def test_a_pod_level_limit_below_the_usage_is_an_error_until_it_is_raised(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:

        def limit(memory: str) -> dict[str, Any]:
            return {"limits": {"memory": memory}}

        def errors() -> list[str]:
            return [c["message"] for c in node.status("p")["conditions"] if c.get("reason") == "Error"]

        node.run("p", {}, resources=limit("64Mi"))
        await node.until_ready("p")
        change_spec(node, lambda spec: spec.update(resources=limit("1Mi")))
        await node.api.until(errors)
        assert "memory limit (1048576) below current usage" in errors()[0]
        assert node.status("p")["resources"] == limit("64Mi")
        change_spec(node, lambda spec: spec.update(resources=limit("32Mi")))
        await node.api.until(lambda: node.status("p")["resources"] == limit("32Mi") and not errors())
        await node.api.until(lambda: {"ResizeError", "ResizeCompleted"} <= {each[1] for each in node.api.events("p")})
