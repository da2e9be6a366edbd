"""Goal: a run keeps away from the cluster's own workloads, and is removed however it ends. Method: the command, against
a control plane in this process that has a node and a DaemonSet of its own."""

import asyncio
import signal
from collections.abc import Iterator
from ipaddress import IPv4Network, ip_address
from pathlib import Path
from typing import Any

import pytest
from knarr import Cluster
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import connect
from knarr.cluster.refusal import Refusal
from knarr.load import remove
from knarr.load.nodes import Addresses
from knarr.load.run import run as run_scenario
from knarr.load.scenario import load_scenario
from knarr.load.survey import Survey

from tests.support.polling import eventually
from tests.unit.load.command import knarr, left, load, loading, pod, workload, write_scenario

FLAG = "--yes-load-this-server"
STEPS = {"pause": {"duration": 0.01}}, {"pause": {"duration": 600}}
BEGUN = "pause: 1 in"
LONG_AGO = {"spec": {"renewTime": "2020-01-01T00:00:00.000000Z"}}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as made:
        [node] = made.add_nodes(1)
        made.client.patch(f"node/{node}", {"spec": {"podCIDR": "240.7.0.0/24", "podCIDRs": ["240.7.0.0/24"]}})
        made.client.create(workload("DaemonSet", "agent", tolerations=[{"operator": "Exists"}]))
        made.client.wait(made.client.create(workload("Deployment", "shop")))
        made.client.wait("daemonset/agent")
        yield made


def pods_on_hollow_nodes(cluster: Cluster, namespace: str) -> list[Any]:
    return [
        each for each in cluster.client.list("pods", namespace) if each.spec.get("nodeName", "").startswith("load-")
    ]


def test_a_cluster_with_workloads_is_refused(cluster: Cluster) -> None:
    done = load(cluster, "density")
    assert done.returncode == 1 and done.stdout == "" and left(cluster) == []
    assert done.stderr.splitlines() == [
        "error: this cluster runs workloads that a load test can slow down: DaemonSet default/agent, Deployment "
        "default/shop. New pods of these could get a hollow node, and would not start: DaemonSet default/agent",
        f"hint: use a cluster without workloads, or add {FLAG}",
    ]


def test_only_the_runs_pods_start_on_its_nodes_and_a_hangup_removes_all(cluster: Cluster, tmp_path: Path) -> None:
    with loading(cluster, write_scenario(tmp_path, *STEPS, namespace="trial"), FLAG, until=BEGUN) as run:
        [foreign] = eventually(lambda: pods_on_hollow_nodes(cluster, "default"))
        selective = pod("selective", nodeSelector={"kubernetes.io/os": "linux"})
        for created in cluster.client.create([pod("plain"), selective], namespace="trial"):
            ready = cluster.client.wait(created)
            assert ready.spec.nodeName == foreign.spec.nodeName
            assert all(ip_address(ready.status[field]) in IPv4Network("241.0.0.0/8") for field in ("podIP", "hostIP"))
        assert ready.spec.nodeSelector["kubernetes.io/os"] == "linux"
        assert cluster.client.get(foreign).status.phase == "Pending"
        [lease] = cluster.client.list("leases", "kube-system", labels="knarr.dev/load")
        cluster.client.patch(lease, LONG_AGO)  # as from a machine whose clock is behind
        assert "is still running, and is left alone" in load(cluster, "clean").stderr and left(cluster)
        assert run.stdout is not None and run.stderr is not None
        run.stdout.close()  # as when the terminal is gone
        run.stderr.close()
        run.send_signal(signal.SIGHUP)
        assert run.wait(timeout=120) != 0
    assert left(cluster) == [] and pods_on_hollow_nodes(cluster, "default") == []


def test_a_pod_on_a_real_node_stops_the_run(cluster: Cluster, tmp_path: Path) -> None:
    create = {"create": {"object": pod("pinned", nodeName="node-1"), "count": 1}}
    done = load(cluster, write_scenario(tmp_path, create, STEPS[1]), FLAG)
    assert done.returncode == 1 and "pinned-0 got the node node-1, which is not a hollow node" in done.stderr
    assert left(cluster) == []


def test_another_workload_gets_no_volume_on_a_hollow_node_and_its_pod_stops_the_run(
    cluster: Cluster, tmp_path: Path
) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
    with loading(cluster, write_scenario(tmp_path, *STEPS, namespace="guarded"), FLAG, until=BEGUN) as run:
        [node] = [each.metadata.name for each in cluster.client.list("nodes", labels="knarr.dev/load")]
        selected = {"metadata": {"annotations": {"volume.kubernetes.io/selected-node": node}}}  # as by a scheduler
        cluster.client.patch(cluster.client.create(claim, namespace="guarded"), selected)
        with pytest.raises(ApiError, match="is a hollow node of a load test"):
            cluster.client.patch(cluster.client.create(claim), selected)
        tolerant = pod("late", tolerations=[{"operator": "Exists"}], nodeSelector={"kubernetes.io/hostname": node})
        cluster.client.create(tolerant)
        _, said = run.communicate(timeout=60)
    assert run.returncode == 1 and f"pod default/late is not of this run, and got the hollow node {node}" in said
    assert left(cluster) == []


def test_a_removal_names_the_finalizers_that_it_waits_for(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    async def remove_run() -> None:
        async with HttpClient(connect(cluster.kubeconfig)) as client:
            await remove.Removal(client, "0123abcd", print).remove_all()

    metadata = {"name": "stuck", "labels": {"knarr.dev/load": "0123abcd"}}
    namespace = cluster.client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    metadata = {"name": "map", "namespace": "stuck", "finalizers": ["example.com/keep"]}
    kept = cluster.client.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    cluster.client.delete(namespace)
    cluster.client.wait(namespace, "condition=NamespaceFinalizersRemaining")
    with monkeypatch.context() as patched, pytest.raises(Refusal, match=r"stuck: .*example\.com/keep") as raised:
        patched.setattr(remove, "_STALL_SECONDS_MAX", 0.0)
        asyncio.run(remove_run())
    cluster.client.patch(kept, {"metadata": {"finalizers": None}})
    cluster.client.wait(namespace, "delete")
    assert "finalizers" in raised.value.hint


def test_a_killed_run_is_named_and_cleaned(cluster: Cluster, tmp_path: Path) -> None:
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "role"}}
    steps = [{"create": {"object": each}} for each in (role, pod("pod"))]
    with loading(
        cluster, write_scenario(tmp_path, *steps, {"wait": {"of": "pod"}}, *STEPS, count=2), FLAG, until=BEGUN
    ):
        eventually(lambda: pods_on_hollow_nodes(cluster, "default"))
    assert "knarr load clean" in knarr(cluster, "why").stdout
    [lease] = cluster.client.list("leases", "kube-system", labels="knarr.dev/load")
    cluster.client.patch(lease, LONG_AGO)
    [node] = cluster.client.list("nodes", labels="knarr.dev/load")
    silent = {"conditions": [{"type": "Ready", "status": "Unknown"}]}
    cluster.client.patch(node, {"status": silent}, subresource="status")
    why = knarr(cluster, "why", "-A")
    assert why.returncode == 1 and why.stdout.count("`knarr load clean`") == 1, why.stdout
    assert "check that the machine" not in why.stdout
    assert "has left objects behind; `knarr load clean` removes them" in load(cluster, "density").stderr
    done = load(cluster, "clean")
    assert done.returncode == 0 and "removed the load test" in done.stderr, done.stderr
    assert left(cluster) == [] and pods_on_hollow_nodes(cluster, "*") == []
    assert len(cluster.client.list("pods")) == 2


@pytest.mark.parametrize(
    ("used", "free"),
    [
        (["10.244.0.0/16", "fd00::/8", "node-1", "", "24.0.0.1"], "240.0.0.0/8"),
        (["240.1.2.3", "241.0.0.0/24"], "242.0.0.0/8"),
        (["240.0.0.0/5"], "248.0.0.0/8"),
    ],
)
def test_hollow_addresses_avoid_those_of_the_cluster(used: list[str], free: str) -> None:
    survey = Survey()
    survey.add_addresses(*used)
    assert survey.free_block() == IPv4Network(free)
    (first_pod, end), node_base = Addresses.within(survey.free_block())
    assert first_pod - node_base > 1_000_000 and end - first_pod > 15_000_000
    survey.add_addresses("240.0.0.0/4")
    with pytest.raises(Refusal, match="has addresses in every block"):
        survey.free_block()


async def test_a_failed_removal_does_not_hide_why_the_run_failed(cluster, tmp_path, monkeypatch):
    remove_all = remove.Removal.remove_all

    async def remove_and_fail(*arguments, **options):
        await remove_all(*arguments, **options)
        raise Refusal("could not be removed", "try later")

    monkeypatch.setattr(remove.Removal, "remove_all", remove_and_fail)
    script = tmp_path / "failing.py"
    script.write_text("nodes = 0\nasync def steps(load):\n    raise OSError('the server is gone')\n")
    scenario, said = load_scenario(str(script), {}), []
    with pytest.raises(Refusal, match="could not be removed"):
        await run_scenario(scenario, connect(cluster.kubeconfig), said.append, print, beside_workloads=True)
    assert f"the run has failed: {script}, line 3: OSError: the server is gone" in said
