"""Goal: the public libraries reject an argument of a wrong shape at the call, and name it. Method: ordinary slips."""

import re
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from knarr import containerd, kubectl, pods, scheduler
from knarr.client.errors import InputError
from knarr.load.script import Load
from knarr.raft import Member

from tests.support.clusters import free_port

SPEC = {"containers": [{"name": "web", "image": "web:1"}]}
POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": SPEC}
NODE = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}, "status": {"allocatable": {"pods": "9"}}}
TAINT = {"key": "gpu", "effect": "NoSchedule"}
LOAD = Load(SimpleNamespace(namespaces=[]), None, None)


class Waiting(scheduler.Plugin):
    async def concerns(self, pod: Any) -> bool:
        return False


SLIPS: dict[str, Callable[[], object]] = {
    "arguments must be a list of words": lambda: kubectl.main("version --client", "knarr"),
    "matchExpressions, not a dict with the key 'app'": lambda: pods.selects({"app": "web"}, {}),
    "matchExpressions, not str": lambda: pods.selects("app=web", {}),
    "labels must be a dict of strings": lambda: pods.selects({}, POD),
    "a pod's spec, not a dict with the key 'metadata'": lambda: pods.pod_total(POD, "requests"),
    "a pod's spec, not a dict with the key 'template'": lambda: pods.Placement({"template": POD}),
    "a pod's spec, not a dict with the key 'image'": lambda: pods.host_ports(SPEC["containers"][0]),
    "a pod's spec, not list": lambda: pods.qos_class(SPEC["containers"]),
    "taints must be a list": lambda: pods.Placement(SPEC).tolerates(TAINT, "NoSchedule"),
    "effects must be one or more": lambda: pods.Placement(SPEC).tolerates([TAINT]),
    'not ["noSchedule"]': lambda: pods.Placement(SPEC).tolerates([TAINT], "noSchedule"),
    "an instance of Plugin, not type": lambda: scheduler.Snapshot(plugins=[scheduler.Plugin]),
    "Waiting.concerns must not be async": lambda: scheduler.Snapshot(plugins=[Waiting()]),
    "not a pod's spec": lambda: scheduler.Snapshot().decide([SPEC]),
    "needs a workload's apiVersion and kind": lambda: scheduler.Snapshot().decide([{"spec": {"template": POD}}]),
    "cpu must be a list or array": lambda: scheduler.Snapshot().decide(POD, cpu={0: 500}, memory=[1]),
    "pod must be a Pod, its name": lambda: scheduler.Snapshot().explain(["default", "web"]),
    "not a List": lambda: LOAD.own({"kind": "List", "items": [POD]}),
}


@pytest.mark.parametrize("message", SLIPS)
def test_a_wrong_shape_is_rejected_by_the_call(message: str) -> None:
    with pytest.raises((TypeError, ValueError, InputError), match=re.escape(message)):
        SLIPS[message]()


@pytest.mark.parametrize(("row", "reason"), [({"a": False}, "each row must be a list"), ([NODE], "a truth value")])
def test_a_filter_result_of_a_wrong_shape_places_no_pod(row: object, reason: str) -> None:
    class Filter(scheduler.Plugin):
        def filter(self, pods: list[Any], nodes: list[Any]) -> Any:
            return [row]

    plan = scheduler.Snapshot([NODE], plugins=[Filter()]).decide([POD])
    assert plan[0] is None
    assert reason in plan.reasons[0]


def test_a_member_writes_nothing_for_a_wrong_shape(tmp_path: Path) -> None:
    with Member.open(tmp_path / "a", "a", f"localhost:{free_port('127.0.0.1')}") as member:
        for message, slip in {
            "expect must be a dict": lambda: member.propose({"lock": b"a"}, expect=0),
            "expected revision of 'lock'": lambda: member.propose({"lock": b"a"}, expect={"lock": True}),
            "the value of 'ids' must be bytes": lambda: member.propose({"ids": [1, 2]}),
            "prefix must be a string": lambda: member.watch(7),
            "since must be a number": lambda: member.watch(since=member.read_all()),
            "address must be a string": lambda: member.invite("b", ("127.0.0.1", 7000)),
        }.items():
            with pytest.raises(TypeError, match=message):
                slip()
        assert member.read_all()[0] == {}


async def change_later(spec: dict[str, Any]) -> None:
    spec["root"]["readonly"] = True


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("command", "echo hello"),
        ("env", ["A=1"]),
        ("env", {"A": None}),
        ("mounts", ["/a:/b"]),
        ("host_network", "false"),
        ("change", lambda spec: spec | {"hostname": "other"}),
        ("change", change_later),
    ],
)
async def test_a_container_is_rejected_before_any_request(tmp_path: Path, name: str, value: object) -> None:
    async with containerd.Client(str(tmp_path / "absent")) as client:
        with pytest.raises(TypeError, match=f"^{name}.* must"):
            await client.container("web", containerd.Image("web", "", "", "", {}), **{name: value}).__aenter__()


async def test_a_process_is_rejected_before_any_request() -> None:
    container = containerd.Container(None, "web", {})
    with pytest.raises(TypeError, match="command must be a list"):
        await container.exec("ls")
    with pytest.raises(TypeError, match="stdin must be bytes"):
        await container.start("text")


async def test_a_load_step_does_not_drop_fields_beside_a_list() -> None:
    with pytest.raises(TypeError, match="got both: rate"):
        await LOAD.step("together", [{"sleep": {}}], rate=5)
