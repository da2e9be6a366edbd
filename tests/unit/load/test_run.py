"""Goal: a run measures, judges, and leaves nothing behind, however it ends. Method: the command, against a control
plane in this process."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr import Cluster

from bench.scenarios import SMALL
from tests.unit.load.command import KNARR, left, load

MANUAL = Path(__file__).parents[3] / "docs" / "guides" / "load.md"
SCENARIO = """
nodes: 2
namespaces: 2
pod_start: 0.1
node: {metadata: {labels: {disk: "disk-$N"}}, status: {capacity: {cpu: 3}}}
namespace: {labels: {team: a}}
steps:
  - watch: {kind: pods, scope: cluster, count: 2}
  - create:
      count: 2
      object:
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: web}
        spec:
          replicas: 1
          selector: {matchLabels: {app: web-$N}}
          template:
            metadata: {labels: {app: web-$N}}
            spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, image: i}]}
  - wait: {of: web, timeout: 30}
  - scale: {of: web, replicas: 2}
  - rollout: {of: web}
  - wait: {of: web, timeout: 30}
  - churn:
      lifetime: 0.5
      duration: 0.5
      rate: 10
      object: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: role}}
  - list: {kind: pods, rate: 20, duration: 0.2}
  - delete: {of: web}
  - wait: {of: web, until: gone, timeout: 30}
"""


PROGRAM = """
import asyncio

nodes = 1
watches = 2
pod_start = 0.1

def pod(name, **annotations):
    given = {f"knarr.dev/{key.replace('_', '-')}": text for key, text in annotations.items()}
    spec = {"containers": [{"name": "c", "image": "i"}], "restartPolicy": "Never"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": given}, "spec": spec}

async def steps(load):
    client = load.client
    await client.create(load.own(pod("good", exit_code="0", exit_after="0.2")))
    await client.create(load.own(pod("bad", exit_code="3")))
    await client.wait("pod/good", "jsonpath={.status.phase}=Succeeded", timeout=120)
    bad = await client.wait("pod/bad", "jsonpath={.status.phase}=Failed", timeout=120)
    assert bad.status.containerStatuses[0].state.terminated.exitCode == 3
    failing = asyncio.create_task(load.step("fail", nodes=1, duration=3600))
    while not load._steps.faults:
        await asyncio.sleep(0.01)
    await client.create(load.own(pod("late")))
    await client.wait("pod/late", "condition=PodScheduled", timeout=120)
    await asyncio.sleep(3 * pod_start)  # a working node would start the pod meanwhile
    assert (await client.get("pod/late")).status.phase == "Pending"
    failing.cancel()
    await load.step("fail", nodes=1, duration=0.01)  # all nodes recover at its end
    await client.wait("pod/late", "condition=Ready", timeout=120)
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as made:
        yield made


def test_a_run_of_every_step(cluster: Cluster, tmp_path: Path) -> None:
    file, shown = tmp_path / "all.yaml", tmp_path / "all.html"
    file.write_text(SCENARIO)
    done = load(cluster, file, "-o", "json", "--html", shown)
    assert done.stdout, done.stderr
    result = json.loads(done.stdout)
    assert done.returncode == (0 if result["held"] else 1)
    counts = {(call["verb"], call["resource"]): call["count"] for call in result["calls"]}
    counts.pop(("update", "leases"), None)
    assert counts.pop(("start", "pods")) >= 4 and counts.pop(("ready", "web")) == 4
    assert counts == {
        ("create", "clusterroles"): 5, ("create", "deployments"): 2, ("delete", "clusterroles"): 5,
        ("delete", "deployments"): 2, ("list", "pods"): 4, ("patch", "deployments"): 2,
        ("patch", "deployments/scale"): 2, ("watch", "pods"): 2,
    }  # fmt: skip
    assert result["changes"] > 0 and result["errors"] == {} and result["harness"]["cores"] > 0
    served = {(row["verb"], row["resource"]): row["count"] for row in result["served"]}
    assert served["create", "deployments"] == 2
    [harness] = [row for row in result["processes"] if row["process"] == "this harness"]
    last_began = max(step["at"] for step in result["steps"])
    assert harness["metered_seconds"] >= round(last_began, 1) - 0.1, "metering covers all steps, from the first"
    assert "create deployments" in shown.read_text() and "Memory of each process" in shown.read_text()
    assert left(cluster) == []


def test_the_nodes_devices_serve_pods_and_are_removed(cluster: Cluster, tmp_path: Path) -> None:
    limits = {"deviceclass.resource.kubernetes.io/gpu.example.com": 1}
    spec = {"containers": [{"name": "c", "image": "i", "resources": {"limits": limits}}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}
    steps = [{"create": {"count": 4, "object": pod}}, {"wait": {"of": "p", "timeout": 60}}]
    file = tmp_path / "devices.yaml"
    file.write_text(json.dumps({"nodes": 2, "node_devices": {"gpu.example.com": 2}, "steps": steps}))
    done = load(cluster, file, "-o", "json")
    assert done.stdout and json.loads(done.stdout)["stopped"] == "", done.stderr
    assert left(cluster) == []


def test_the_manuals_scenario_runs(cluster: Cluster, tmp_path: Path) -> None:
    [example] = re.findall(r"```yaml\n(.*?)```", MANUAL.read_text(), re.S)
    file = tmp_path / "own.yaml"
    file.write_text(example)
    done = load(cluster, file, *["--nodes", "2", "--count", "2", "--rate", "20", "--duration", "0.2"])
    assert re.search(r"^patch deployments +2 +0 ", done.stdout, re.M), done.stderr
    assert "stopped early" not in done.stdout and left(cluster) == []


def test_the_manuals_program_runs(cluster: Cluster, tmp_path: Path) -> None:
    [example] = re.findall(r"```python\n(.*?)```", MANUAL.read_text(), re.S)
    file = tmp_path / "own.py"
    file.write_text(example)
    done = load(cluster, file)
    assert re.search(r"^create pods +5 +0 ", done.stdout, re.M), done.stderr
    file.write_text(example.replace("== 5", "== 6"))
    done = load(cluster, file)
    assert done.returncode == 1 and "own.py, line 17: AssertionError" in done.stderr, done.stderr
    assert re.search(r"^create pods(.|\n)*^stopped early: .*own.py, line 17", done.stdout, re.M), done.stdout
    assert left(cluster) == []


def test_nodes_fail_and_come_back_and_pods_end_as_their_annotations_say(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "own.py"
    file.write_text(PROGRAM)
    done = load(cluster, file)
    assert "1 nodes stopped responding for 3600 s at" in done.stdout, done.stderr
    assert left(cluster) == []


@pytest.mark.parametrize(("scenario", "flags"), SMALL.items())
def test_shipped_scenarios_run(cluster: Cluster, scenario: str, flags: str) -> None:
    done = load(cluster, scenario, *flags.split())
    assert f"{scenario} on https://127.0.0.1" in done.stdout, done.stderr
    assert "stopped early" not in done.stdout and "failures" not in done.stdout, done.stdout
    gaps = re.findall("^gap: (?!the harness got no CPU time|.*the rate was)", done.stdout, re.M)  # all but of speed
    assert gaps == [], done.stdout
    assert left(cluster) == []


def test_a_server_that_is_too_slow_for_a_wait_has_broken_its_levels(cluster: Cluster, tmp_path: Path) -> None:
    pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: c, image: i}]}}"
    file = tmp_path / "slow.yaml"
    file.write_text(
        f"nodes: 1\npod_start: 60\nsteps: [{{create: {{count: 1, object: {pod}}}}}, {{wait: {{of: a, timeout: 1}}}}]"
    )
    done = load(cluster, file)
    assert done.returncode == 1
    assert "stopped early: 0 of 1 pods of 'a' were ready within 1 s" in done.stdout
    assert "1 of the pods had not started when the run ended" in done.stdout
    assert left(cluster) == []


def test_ctrl_c_reports_and_removes_everything(cluster: Cluster) -> None:
    command = [KNARR, "load", "churn", "--nodes", "2", "--kubeconfig", cluster.kubeconfig]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
        assert run.stdout is not None and run.stderr is not None
        assert any(line.startswith("create web: 1 in") for line in run.stderr)  # A slow host first reports progress.
        assert len(left(cluster)) == 8  # a namespace, two nodes, three Leases, and only the claims' policy
        os.kill(run.pid, signal.SIGINT)
        assert "all objects of this run are removed" in run.stderr.read()
        assert re.search(r"^create services(.|\n)*the run is incomplete$", run.stdout.read(), re.M)
    assert run.returncode == 1
    assert left(cluster) == []


def test_what_cannot_be_done_is_one_line_and_leaves_nothing(cluster: Cluster, tmp_path: Path) -> None:
    pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: []}}"
    cases = {
        f"namespace: default\nsteps: [{{create: {{object: {pod}}}}}]": "error: namespace default already exists",
        f"nodes: 1\ncount: 1\nsteps: [{{create: {{object: {pod}}}}}]": 'error: create pods: Pod "a-0" is invalid',
        "steps: [{list: {kind: podz}}]": "'podz'",
    }
    file = tmp_path / "wrong.yaml"
    for text, message in cases.items():
        file.write_text(text)
        done = load(cluster, file)
        assert done.returncode == 1 and done.stdout == "" and message in done.stderr, done.stderr
        assert len(done.stderr.splitlines()) == 2, done.stderr
    assert "contexts has no 'other'" in load(cluster, "density", "--context", "other").stderr
    text = cluster.kubeconfig.read_text()
    port = text.split("127.0.0.1:")[1].split()[0].strip('"')
    elsewhere = tmp_path / "elsewhere.conf"
    elsewhere.write_text(text.replace(f"127.0.0.1:{port}", "127.0.0.1:1"))
    command = [KNARR, "load", "density", "--kubeconfig", elsewhere]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1 and "error: no server responds at" in done.stderr, done.stderr
    assert left(cluster) == []
