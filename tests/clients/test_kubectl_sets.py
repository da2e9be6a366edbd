"""Goal: users can manage StatefulSets and DaemonSets with kubectl, and drain a node as far as the disruption budget
allows. Method: a cluster in this process with hollow nodes."""

import json
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from knarr import Cluster

from tests.support.clusters import KUBECTL, Done, eventually, run

LABELS = {"app": "db"}


def workload(kind: str, **spec: Any) -> dict[str, Any]:
    template = {"metadata": {"labels": LABELS | {"of": kind}}, "spec": {"containers": [{"name": "c", "image": "one"}]}}
    given = {"selector": {"matchLabels": {"of": kind}}, "template": template} | spec
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "db"}, "spec": given}


SET = {"of": "StatefulSet"}
BUDGET = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "metadata": {"name": "db"},
    "spec": {"maxUnavailable": 1, "selector": {"matchLabels": SET}},
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as made:
        made.add_nodes(3)
        yield made


@pytest.fixture
def kubectl(cluster: Cluster) -> Callable[..., Done]:
    def call(*arguments: str, stdin: str | None = None) -> Done:
        done = run(KUBECTL, "--kubeconfig", cluster.kubeconfig, *arguments, stdin=stdin)
        assert done.code == 0, done.err
        return done

    return call


def images(cluster: Cluster, kind: str) -> set[str]:
    pods = cluster.client.list("pods", labels={"of": kind})
    return {pod.spec.containers[0].image for pod in pods}


def phases(cluster: Cluster) -> list[str]:
    return sorted(pod.status.phase for pod in cluster.client.list("pods", labels=SET))


@pytest.mark.parametrize(("kind", "name"), [("StatefulSet", "statefulset/db"), ("DaemonSet", "daemonset/db")])
def test_a_set_is_rolled_out_and_back(cluster: Cluster, kubectl: Callable[..., Done], kind: str, name: str) -> None:
    kubectl("apply", "-f", "-", stdin=json.dumps(workload(kind, **({"replicas": 3} if kind == "StatefulSet" else {}))))
    kubectl("rollout", "status", name, "--timeout=120s")
    assert len(cluster.client.list("pods", labels={"of": kind})) == 3
    kubectl("set", "image", name, "c=two")
    kubectl("rollout", "status", name, "--timeout=120s")
    assert images(cluster, kind) == {"two"}
    history = kubectl("rollout", "history", name).out.splitlines()
    assert [line.split()[0] for line in history[2:] if line] == ["1", "2"]
    kubectl("rollout", "undo", name)
    kubectl("rollout", "status", name, "--timeout=120s")
    assert images(cluster, kind) == {"one"}
    kubectl("rollout", "restart", name)
    kubectl("rollout", "status", name, "--timeout=120s")
    if kind == "StatefulSet":
        kubectl("scale", name, "--replicas=1")
        kubectl("wait", "--for=delete", "pod/db-1", "--timeout=120s")
        assert [pod.metadata.name for pod in cluster.client.list("pods", labels={"of": kind})] == ["db-0"]
    kubectl("delete", name, "--cascade=foreground")


def test_drain_waits_for_the_budget(cluster: Cluster, kubectl: Callable[..., Done]) -> None:
    """One of two pods may be unavailable. If a new pod cannot become ready, no other pod may be deleted until it
    can."""
    made = workload("StatefulSet", replicas=2, podManagementPolicy="Parallel")
    kubectl("apply", "-f", "-", stdin=f"{json.dumps(made)}\n{json.dumps(BUDGET)}")
    kubectl("rollout", "status", "statefulset/db", "--timeout=120s")
    kubectl("wait", "--for=jsonpath={.status.disruptionsAllowed}=1", "pdb/db", "--timeout=120s")
    nodes = [node.metadata.name for node in cluster.client.list("nodes")]
    kubectl("cordon", *nodes)
    left = ("--ignore-daemonsets", "--force")  # pods of earlier tests may still exist
    draining = subprocess.Popen(
        [KUBECTL, "--kubeconfig", cluster.kubeconfig, "drain", *nodes, "--timeout=120s", *left],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert draining.stderr is not None
    try:
        told = ""
        while "Cannot evict pod as it would violate the pod's disruption budget" not in told:
            line = draining.stderr.readline()
            assert line, f"drain ended: {told}"
            told += line
        # the other pod stays as long as no node is found for its peer
        eventually(lambda: phases(cluster) == ["Pending", "Running"])
        cluster.add_nodes(1)
        _, rest = draining.communicate()
    finally:
        draining.kill()
    assert draining.returncode == 0, rest
    kubectl("rollout", "status", "statefulset/db", "--timeout=120s")
