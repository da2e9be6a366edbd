"""Goal: `knarr scheduler` schedules the pods of a cluster over HTTP, and of several processes one works while the
others wait. A stock kube-scheduler does the same. Method: knarr's server, whose own scheduler leaves pods with another
schedulerName alone. TARGET_KUBECONFIG selects another cluster, which must have a node. KUBE_SCHEDULER selects another
kube-scheduler."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from knarr import Client, Cluster
from knarr.scheduler import Snapshot
from knarr.sdk.sync import SyncClient

from tests.support.clusters import KNARR, eventually
from tests.support.polling import DEADLINE_SECONDS
from tests.support.programs import program

CONFIGURATION = """
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
profiles: [{schedulerName: own}]
"""


def pod(name: str, **spec: Any) -> dict[str, Any]:
    spec = {"schedulerName": "own", "containers": [{"name": "c", "image": "i"}], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


@contextmanager
def scheduler(folder: Path, name: str, kubeconfig: str) -> Iterator[subprocess.Popen[bytes]]:
    (folder / "own.yaml").write_text(CONFIGURATION)
    command = [
        KNARR,
        "scheduler",
        "--kubeconfig",
        kubeconfig,
        "--scheduler-config",
        folder / "own.yaml",
        "--lease",
        "own",
    ]
    with (folder / name).open("wb") as log, subprocess.Popen(command, stderr=log) as process:
        try:
            yield process
        finally:
            process.terminate()


@pytest.fixture
def client() -> Iterator[tuple[SyncClient, str]]:
    """A cluster with a node, and its kubeconfig."""
    with ExitStack() as stack:
        kubeconfig = os.environ.get("TARGET_KUBECONFIG")
        if kubeconfig is None:
            cluster = stack.enter_context(Cluster())
            cluster.add_nodes(2)
            kubeconfig = str(cluster.kubeconfig)
        yield stack.enter_context(Client.sync(kubeconfig)), kubeconfig


def test_another_process_takes_over(client: tuple[SyncClient, str], tmp_path: Path) -> None:
    api, kubeconfig = client

    def leads(name: str) -> bool:
        return "became leader" in (tmp_path / name).read_text()

    with scheduler(tmp_path, "first", kubeconfig) as first:
        eventually(lambda: leads("first"))
        with scheduler(tmp_path, "second", kubeconfig) as second:
            for number in range(20):
                api.create(pod(f"pod-{number}"))
            for number in range(20):
                api.wait(f"pod/pod-{number}", "condition=PodScheduled", timeout=DEADLINE_SECONDS)
            api.create(pod("nowhere", nodeSelector={"disk": "none"}))

            def refused() -> bool:
                conditions = api.get("pod", "nowhere").get("status", {}).get("conditions") or []
                return any(
                    "didn't match Pod's node affinity/selector" in each.get("message", "") for each in conditions
                )

            eventually(refused)
            assigned = "Successfully assigned default/pod-7 to "
            eventually(lambda: any(event.get("message", "").startswith(assigned) for event in api.list("events")))

            assert not leads("second")
            first.send_signal(signal.SIGKILL)
            api.create(pod("late"))
            api.wait("pod/late", "condition=PodScheduled", timeout=DEADLINE_SECONDS)
            assert leads("second")
            second.terminate()
            assert second.wait(DEADLINE_SECONDS) == 0


@pytest.mark.parametrize("name", ["own", "default-scheduler"])
def test_each_pod_gets_a_local_volume_of_its_own(client: tuple[SyncClient, str], tmp_path: Path, name: str) -> None:
    api, kubeconfig = client
    spec = {"storageClassName": name, "accessModes": ["ReadWriteOnce"]}
    waits = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    api.create({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}, **waits})
    hosts = [node["metadata"]["name"] for node in api.list("nodes")][:2]
    for number, host in enumerate(hosts):
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}]}
        disk = {"capacity": {"storage": "1Gi"}, "local": {"path": "/none"}}
        disk |= {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        metadata = {"name": f"{name}-{number}"}
        api.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec | disk})
        claim = spec | {"resources": {"requests": {"storage": "1Gi"}}}
        api.create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim})
        volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": metadata["name"]}}]
        api.create(pod(metadata["name"], schedulerName=name, volumes=volumes))
    with ExitStack() as stack:
        if name == "own":
            stack.enter_context(scheduler(tmp_path, "log", kubeconfig))
        for each in (f"{name}-{number}" for number in range(len(hosts))):
            api.wait(f"pod/{each}", "condition=PodScheduled", timeout=DEADLINE_SECONDS)
            claim = api.get("persistentvolumeclaim", each)
            assert "volume.kubernetes.io/selected-node" not in claim["metadata"]["annotations"]
            volume = api.get("persistentvolume", claim["spec"]["volumeName"])
            [term] = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
            assert term["matchExpressions"][0]["values"] == [api.get("pod", each)["spec"]["nodeName"]]
            assert volume["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"] == "yes"


@pytest.mark.skipif(
    not os.environ.get("KUBE_SCHEDULER") and not shutil.which("micromamba"), reason="needs micromamba or KUBE_SCHEDULER"
)
def test_a_stock_kube_scheduler_works_here(client: tuple[SyncClient, str], tmp_path: Path) -> None:
    api, kubeconfig = client
    scheduler = os.environ.get("KUBE_SCHEDULER") or program("prebuilt-kube-scheduler")
    connection = f"clientConnection: {{kubeconfig: {kubeconfig}}}\nleaderElection: {{resourceName: stock}}\n"
    (tmp_path / "stock.yaml").write_text(CONFIGURATION + connection)
    command = [scheduler, "--config", tmp_path / "stock.yaml", "--secure-port=0"]
    with (tmp_path / "log").open("wb") as log, subprocess.Popen(command, stderr=log) as process:
        try:
            for number in range(20):
                api.create(pod(f"pod-{number}"))
            for number in range(20):
                api.wait(f"pod/pod-{number}", "condition=PodScheduled", timeout=DEADLINE_SECONDS)

            def reported() -> bool:
                messages = [event.get("note") or event.get("message", "") for event in api.list("events")]
                return any(message.startswith("Successfully assigned default/pod-7 to ") for message in messages)

            eventually(reported)
        finally:
            process.terminate()


def test_a_wrong_configuration_is_refused(client: tuple[SyncClient, str], tmp_path: Path) -> None:
    (tmp_path / "wrong.yaml").write_text(CONFIGURATION.replace("schedulerName", "name"))
    command = [KNARR, "scheduler", "--kubeconfig", client[1], "--scheduler-config", tmp_path / "wrong.yaml"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)
    assert done.returncode == 1 and "profiles[0].name: this field is unknown" in done.stderr


def test_a_pod_that_fits_nowhere_shows_which_generation_was_tried() -> None:
    spec = {"containers": [{"name": "c", "image": "i"}], "nodeSelector": {"no": "node"}}
    with Cluster() as cluster:
        cluster.client.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec})
        cluster.client.wait("pod/p", "condition=PodScheduled=False", timeout=DEADLINE_SECONDS)
        (condition,) = cluster.client.get("pod", "p")["status"]["conditions"]
        assert condition["observedGeneration"] == 1


@pytest.mark.parametrize("name", ["own", "default-scheduler"])
def test_each_pod_gets_a_device_of_its_own(client: tuple[SyncClient, str], tmp_path: Path, name: str) -> None:
    api, kubeconfig = client

    def create(kind: str, metadata: dict[str, Any], **spec: Any) -> None:
        api.create({"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec})

    devices = [{"name": each} for each in "abc"]
    pool = {"name": "pool", "resourceSliceCount": 1}
    create("ResourceSlice", {"name": "all"}, driver="example.com", allNodes=True, pool=pool, devices=devices)
    create("DeviceClass", {"name": "gpu"}, extendedResourceName="example.com/gpu")
    one = {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}
    create("ResourceClaimTemplate", {"name": "one"}, spec={"devices": one})
    # A former leader may have left the finalizer.
    create("ResourceClaim", {"name": "shared", "finalizers": ["resource.kubernetes.io/delete-protection"]}, devices=one)
    specs: dict[str, Any] = {
        "first": {"resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}]},
        "second": {"resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}]},
        "template": {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "one"}]},
        "extended": {"containers": [{"name": "c", "image": "i", "resources": {"limits": {"example.com/gpu": "1"}}}]},
    }
    with ExitStack() as stack:
        if name == "own":
            stack.enter_context(scheduler(tmp_path, "log", kubeconfig))
        for each, spec in specs.items():
            api.create(pod(each, schedulerName=name, **spec))
            api.wait(f"pod/{each}", "condition=PodScheduled", timeout=DEADLINE_SECONDS)
        statuses = {claim["metadata"]["name"]: claim["status"] for claim in api.list("resourceclaims")}
        results = [result for status in statuses.values() for result in status["allocation"]["devices"]["results"]]
        assert sorted(result["device"] for result in results) == ["a", "b", "c"]
        assert {each["name"] for each in statuses["shared"]["reservedFor"]} == {"first", "second"}
        assert api.get("pod", "extended")["status"]["extendedResourceClaimStatus"]["resourceClaimName"] in statuses

        api.create(pod("late", schedulerName=name, **specs["template"]))
        api.wait("pod/late", "condition=PodScheduled=False", timeout=DEADLINE_SECONDS)
        assert "3 in use" in api.get("pod", "late")["status"]["conditions"][0]["message"]
        plan = Snapshot.of_cluster(api).decide([pod("new", schedulerName="default-scheduler", **specs["template"])])
        assert "3 in use" in plan.reasons[0]
        api.delete("pod", "extended")
        api.wait("pod/late", "condition=PodScheduled", timeout=DEADLINE_SECONDS)
