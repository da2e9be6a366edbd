"""Goal: taint and drain decide like kubectl: which taints a node has afterwards, and which pods must leave it."""

from typing import Any

import pytest
from knarr.client.drain import DrainOptions, DrainVerdict, drain_verdict
from knarr.client.errors import NotFound
from knarr.kits.text.gofmt import format_go_duration
from knarr.kubectl.commands.taint import apply_taints, parse_taints
from knarr.kubectl.errors import CommandError

OLD = {"key": "a", "value": "1", "effect": "NoSchedule"}


def test_taints() -> None:
    wanted, removed = parse_taints(["b=2:NoExecute", "a-"])
    assert wanted == [{"key": "b", "value": "2", "effect": "NoExecute"}]
    assert apply_taints([OLD], wanted, [], overwrite=False) == ("tainted", [*wanted, OLD])
    assert apply_taints([OLD], [], removed, overwrite=False) == ("untainted", [])
    assert apply_taints([OLD], [OLD | {"value": "2"}], [], overwrite=True) == ("modified", [OLD | {"value": "2"}])
    with pytest.raises(CommandError, match='taint "a:NoExecute" not found'):
        apply_taints([OLD], [], [{"key": "a", "effect": "NoExecute"}], overwrite=False)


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
        parse_taints([word])


def pod(*, owner: str = "", phase: str = "Running", volumes: Any = (), annotations: Any = None) -> dict[str, Any]:
    owners = [{"controller": True, "kind": owner, "apiVersion": "apps/v1", "name": "x"}] if owner else []
    meta = {"name": "p", "namespace": "n", "ownerReferences": owners, "annotations": annotations or {}}
    return {"metadata": meta, "spec": {"volumes": volumes}, "status": {"phase": phase}}


def test_pods_that_must_leave() -> None:
    assert drain_verdict(pod(owner="ReplicaSet"), DrainOptions()) == DrainVerdict()
    assert drain_verdict(pod(phase="Failed"), DrainOptions()) == DrainVerdict()
    assert not drain_verdict(pod(annotations={"kubernetes.io/config.mirror": "x"}), DrainOptions(force=True)).remove
    local = pod(owner="ReplicaSet", volumes=[{"name": "v", "emptyDir": {}}])
    assert "--delete-emptydir-data" in drain_verdict(local, DrainOptions()).error
    assert drain_verdict(local, DrainOptions(delete_emptydir_data=True)).remove
    assert "--force" in drain_verdict(pod(), DrainOptions()).error
    assert drain_verdict(pod(), DrainOptions(force=True)).warning == "deleting Pods that declare no controller"


def test_the_pod_of_a_daemon_set_stays_unless_it_is_an_orphan() -> None:
    item, missing = pod(owner="DaemonSet"), NotFound(404, "NotFound", "no such DaemonSet")
    assert "--ignore-daemonsets" in drain_verdict(item, DrainOptions()).error
    assert drain_verdict(item, DrainOptions(ignore_daemonsets=True)) == DrainVerdict(
        False, "ignoring DaemonSet-managed Pods"
    )
    assert drain_verdict(item, DrainOptions(ignore_daemonsets=True), missing).error == "no such DaemonSet"
    assert drain_verdict(item, DrainOptions(force=True), missing).remove


def test_durations() -> None:
    assert [format_go_duration(seconds) for seconds in (0.5, 5, 90, 3600)] == ["500ms", "5s", "1m30s", "1h0m0s"]
