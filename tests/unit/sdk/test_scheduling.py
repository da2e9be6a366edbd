"""Goal: relations between pods, gates and reasons reach the scheduler and the pods' conditions through the API.
Method: a control plane in this process, with simulated nodes."""

from typing import Any

from knarr import Cluster

from tests.support.polling import DEADLINE_SECONDS, eventually

HOSTNAME = "kubernetes.io/hostname"


def pod(name: str, **spec: Any) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": "web", "version": "1"}},
        "spec": {"containers": [{"name": "c", "image": "i"}], **spec},
    }


def apart(*keys: str) -> dict[str, Any]:
    """Anti-affinity to pods of the same app."""
    term = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}, "matchLabelKeys": list(keys)}
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def test_pods_that_exclude_each_other_get_a_node_each() -> None:
    with Cluster() as c:
        c.add_nodes(2)
        for name in ("a", "b", "c"):
            c.client.create(pod(name, affinity=apart("version")))

        def conditions(name: str) -> list[Any]:
            return list(c.client.get("pod", name).status.get("conditions") or [])

        def refused() -> list[str]:
            found = [condition for name in ("a", "b", "c") for condition in conditions(name)]
            return [str(each.message) for each in found if each.type == "PodScheduled" and each.status == "False"]

        eventually(lambda: len(refused()) == 1)
        assert refused()[0].startswith("0/2 nodes are available: 2 node(s) didn't match pod anti-affinity rules.")
        term = c.client.get("pod", "a").spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0]
        assert [(each.key, list(each["values"])) for each in term.labelSelector.matchExpressions] == [
            ("version", ["1"])
        ]
        c.add_nodes(1)
        eventually(
            lambda: len({c.client.get("pod", name).spec.get("nodeName") for name in ("a", "b", "c")} - {None}) == 3
        )


def test_a_gated_pod_waits_until_its_gates_are_removed() -> None:
    with Cluster() as c:
        c.add_nodes(1)
        c.client.create(pod("gated", schedulingGates=[{"name": "example.com/ready"}]))
        c.client.create(pod("free"))
        c.client.wait("pod/free", timeout=DEADLINE_SECONDS)
        gated = c.client.get("pod", "gated")
        assert not gated.spec.get("nodeName")
        assert gated.status.conditions[0].reason == "SchedulingGated"
        c.client.patch("pod/gated", {"spec": {"schedulingGates": None}})
        assert c.client.wait("pod/gated", timeout=DEADLINE_SECONDS).spec.nodeName == "node-1"


def test_a_gang_that_lacks_a_node_for_too_long_gives_back_the_others() -> None:
    with Cluster() as c:
        c.add_nodes(1)
        for name, bound in (("first", {"nodeName": "node-1"}), ("second", {})):
            member = pod(name, affinity=apart(), **bound)
            member["metadata"]["labels"]["scheduling.x-k8s.io/pod-group"] = "gang"
            member["metadata"]["annotations"] = {
                "scheduling.x-k8s.io/min-available": "2",
                "scheduling.x-k8s.io/schedule-timeout-seconds": "1",
            }
            c.client.create(member)
        eventually(lambda: [item.metadata.name for item in c.client.list("pods")] == ["second"])

        def said() -> list[tuple[str, str]]:
            events = [event for event in c.client.list("events") if event.reason == "PodGroupIncomplete"]
            return [(event.involvedObject.name, event.message) for event in events]

        eventually(lambda: len(said()) == 1)
        message = "pod group gang: 1 of 2 pods were bound within 1 s, so the group gives back its nodes"
        assert said() == [("first", message)]
