"""Goal: taint and drain decide like kubectl: which taints a node has afterwards, and which pods must leave it."""

from __future__ import annotations

from typing import Any

import pytest
from knarr.kubectl.commands.taint import changed, parse
from knarr.kubectl.drain.evictions import Verdict, duration, verdict
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags

OLD = {"key": "a", "value": "1", "effect": "NoSchedule"}


def flags(**given: bool) -> Flags:
    names = ("force", "ignore-daemonsets", "delete-emptydir-data")
    return Flags(Flag(name, "", given.get(name.replace("-", "_"), False)) for name in names)


def test_taints() -> None:
    wanted, removed = parse(["b=2:NoExecute", "a-"])
    assert wanted == [{"key": "b", "value": "2", "effect": "NoExecute"}]
    assert changed([OLD], wanted, [], overwrite=False) == ("tainted", [*wanted, OLD])
    assert changed([OLD], [], removed, overwrite=False) == ("untainted", [])
    assert changed([OLD], [OLD | {"value": "2"}], [], overwrite=True) == ("modified", [OLD | {"value": "2"}])
    with pytest.raises(CommandError, match='taint "a:NoExecute" not found'):
        changed([OLD], [], [{"key": "a", "effect": "NoExecute"}], overwrite=False)


@pytest.mark.parametrize(
    ("word", "why"),
    [
        ("a=b:Sometimes", "invalid taint effect: Sometimes, unsupported taint effect"),
        ("a=b=c:NoSchedule", "invalid taint spec: a=b=c:NoSchedule"),
        ("a:NoSchedule:x", "invalid taint spec"),
        ("-a:NoSchedule", "name part must consist of"),
    ],
)
def test_wrong_taints(word: str, why: str) -> None:
    with pytest.raises(CommandError, match=why):
        parse([word])


def pod(*, owner: str = "", phase: str = "Running", volumes: Any = (), annotations: Any = None) -> dict[str, Any]:
    owners = [{"controller": True, "kind": owner, "apiVersion": "apps/v1", "name": "x"}] if owner else []
    meta = {"name": "p", "namespace": "n", "ownerReferences": owners, "annotations": annotations or {}}
    return {"metadata": meta, "spec": {"volumes": volumes}, "status": {"phase": phase}}


def judge(item: dict[str, Any], given: Flags) -> Verdict:
    return verdict(item, given, lambda item, given: Verdict())


def test_pods_that_must_leave() -> None:
    assert judge(pod(owner="ReplicaSet"), flags()) == Verdict()
    assert judge(pod(phase="Failed"), flags()) == Verdict()
    assert not judge(pod(annotations={"kubernetes.io/config.mirror": "x"}), flags(force=True)).remove
    local = pod(owner="ReplicaSet", volumes=[{"name": "v", "emptyDir": {}}])
    assert "--delete-emptydir-data" in judge(local, flags()).error
    assert judge(local, flags(delete_emptydir_data=True)).remove
    assert "--force" in judge(pod(), flags()).error
    assert judge(pod(), flags(force=True)).warning == "deleting Pods that declare no controller"


def test_durations() -> None:
    assert [duration(seconds) for seconds in (0.5, 5, 90, 3600)] == ["500ms", "5s", "1m30s", "1h0m0s"]
