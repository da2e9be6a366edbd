"""Goal: cordoned, drained, deleted and dead nodes behave as in Kubernetes, also when they come back.

Method: real kubectl on a hollow cluster with a second and a third node. For a dead node, its agent is killed.
Kubernetes' timeouts are shortened.
"""

import json
import os
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from knarr.agent.node.status import STATUS_PERIOD_SECONDS

from tests.support.clusters import KNARR, Cluster, cluster, eventually, run
from tests.support.nodes import joined

ADDRESSES = ("127.78.0.61", "127.78.0.62", "127.78.0.63")
GRACE_SECONDS = 20  # twice the period of a Lease


@pytest.fixture(scope="module")
def first(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    flags = ("--node-monitor-grace-period", str(GRACE_SECONDS))
    with cluster(tmp_path_factory.mktemp("life"), ADDRESSES[0], "hollow", *flags) as made:
        yield made


def deployment(name: str, replicas: int) -> str:
    """Pods that leave a dead node immediately."""
    tolerations = [
        {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}
        for key in ("unreachable", "not-ready")
    ]
    pod = {"containers": [{"name": "c", "image": "x"}], "tolerations": tolerations}
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})


def running(made: Cluster, name: str) -> list[str]:
    """The nodes of the pods that are running and not being deleted."""
    pods = made.json("get", "pods", "-l", f"app={name}")["items"]
    return sorted(
        pod["spec"]["nodeName"]
        for pod in pods
        if pod["status"].get("phase") == "Running" and "deletionTimestamp" not in pod["metadata"]
    )


def node(made: Cluster, name: str) -> dict[str, Any]:
    done = made.kubectl("get", "node", name, "-o", "json")
    found: dict[str, Any] = json.loads(done.out) if done.code == 0 else {}
    return found


def is_ready(made: Cluster, name: str) -> bool:
    conditions = node(made, name).get("status", {}).get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def test_a_node_is_cordoned_drained_deleted_and_comes_back_with_its_agent(first: Cluster, tmp_path: Path) -> None:
    with joined(first, tmp_path / "b", "b", ADDRESSES[1]) as b:
        eventually(lambda: is_ready(first, "b"))
        first.ok("create", "-f", "-", stdin=deployment("moves", 6))
        assert set(eventually(lambda: len(running(first, "moves")) == 6 and running(first, "moves"))) == {
            "b",
            first.node,
        }
        first.ok("cordon", "b")
        assert "SchedulingDisabled" in first.ok("get", "node", "b")
        first.ok("scale", "deployment/moves", "--replicas=8")
        before = running(first, "moves").count("b")
        assert eventually(lambda: len(running(first, "moves")) == 8 and running(first, "moves")).count("b") == before
        assert "drained" in first.ok("drain", "b", "--timeout=120s")
        assert eventually(lambda: len(running(first, "moves")) == 8 and running(first, "moves")) == [first.node] * 8
        first.ok("uncordon", "b")
        assert "SchedulingDisabled" not in first.ok("get", "node", "b")
        first.ok("delete", "node", "b")
        time.sleep(STATUS_PERIOD_SECONDS + 2)  # the agent has checked its Node by then
        assert not node(first, "b")
        assert b.down().code == 0
        assert run(KNARR, "up", "--detach", "--data-dir", b.data_dir).code == 0
        assert is_ready(first, "b")
    first.ok("delete", "deployment/moves", "node/b")


def test_pods_of_a_dead_node_start_elsewhere(first: Cluster, tmp_path: Path) -> None:
    with ExitStack() as stack:
        lost = stack.enter_context(joined(first, tmp_path / "c", "c", ADDRESSES[2]))
        eventually(lambda: is_ready(first, "c"))
        first.ok("create", "-f", "-", stdin=deployment("stays", 4))
        eventually(lambda: running(first, "stays").count("c") == 2)
        for role in ("supervisor", "agent"):
            os.kill(lost.pid(role), signal.SIGKILL)
        eventually(lambda: running(first, "stays") == [first.node] * 4)
        assert not is_ready(first, "c")
        taints = {taint["key"] for taint in node(first, "c")["spec"]["taints"]}
        assert "node.kubernetes.io/unreachable" in taints
