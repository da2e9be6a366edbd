"""Goal: unmodified CSI drivers work as pods, and killing the agent or the driver at any step leaks no mount and loses
no data. Method: one cluster with real containers goes through the tests below, in their order. The volumes are loop
devices. The test plays the drivers' provisioner, attacher and resizer. `sh tests/manual.sh csi` runs this file."""

import json
import os
import shutil
import signal
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from knarr import Client
from knarr.client import ApiError

from tests.support.clusters import ROOT, eventually, logs, run
from tests.support.hosts import HostCluster, hosts

TEST = Path("/var/lib/csi-test")
MOCK, LIBRARY = "io.kubernetes.storage.mock", "csi.cert-manager.io"
FILES, BLOCK = "1", "2"  # the mock driver starts with these volumes
STEPS = ("NodeStageVolume", "NodePublishVolume", "NodeUnpublishVolume", "NodeUnstageVolume")


def output(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture(scope="module")
def devices():
    TEST.mkdir()
    for name in ("csi-mock", "csi-lib", "csi-node-driver-registrar"):
        shutil.copy(output("sh", ROOT / "tests/programs/get.sh", name), TEST)
    made = {}
    try:
        for volume in (FILES, BLOCK):
            output("mkfs.ext4", "-q", TEST / f"{volume}.image", "16M")
            made[volume] = output("losetup", "--find", "--show", TEST / f"{volume}.image")
            (TEST / f"{volume}.device").symlink_to(made[volume])
        yield made
    finally:
        for device in made.values():
            output("losetup", "--detach", device)


@pytest.fixture(scope="module")
def cluster(devices, images):
    with hosts(1) as [(name, address)]:
        made = HostCluster(Path("/var/lib/knarr"), address, 6443, "cri", namespace=name)
        stop = threading.Event()
        attacher = threading.Thread(target=attach, args=(made, stop))
        try:
            done = made.up()
            assert done.code == 0, done.err + logs(made)
            assert made.knarr("image", "load", images).code == 0
            made.ok("apply", "-f", str(Path(__file__).with_name("drivers.yaml")))
            attacher.start()
            yield made
        finally:
            stop.set()
            if attacher.is_alive():
                attacher.join()
            if made.data_dir.exists():
                print(logs(made), made.kubectl("get", "events", "-A").out)
                print(made.kubectl("logs", "-n", "kube-system", "-l", "app", "--all-containers", "--ignore-errors"))
                made.down("--purge")


def attach(cluster, stop):
    """Like external-attacher. It waits while the cluster is down."""
    with Client.sync(cluster.kubeconfig) as client:
        while not stop.wait(0.2):
            with suppress(ApiError):
                for each in client.list("volumeattachments"):
                    if not each["status"]["attached"]:
                        status = {"attached": True, "attachmentMetadata": {"device": "/dev/mock"}}
                        client.patch(f"volumeattachment/{each.metadata.name}", {"status": status}, subresource="status")


def create(cluster, kind, name, spec, **metadata):
    body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}
    cluster.ok("create", "-f", "-", stdin=json.dumps(body))


def provision(cluster, claim, handle, **source):
    """Like external-provisioner."""

    def handed_over():
        found = cluster.json("get", "pvc", claim)
        annotations = found["metadata"].get("annotations", {})
        assert annotations.get("volume.kubernetes.io/storage-provisioner") == MOCK
        assert annotations["volume.kubernetes.io/selected-node"] == cluster.node
        return found

    found = eventually(handed_over)
    here = {"key": f"{MOCK}/node", "operator": "In", "values": ["some-mock-node"]}
    spec = {
        **{key: found["spec"][key] for key in ("accessModes", "storageClassName", "volumeMode")},
        "capacity": found["spec"]["resources"]["requests"],
        "claimRef": {key: found["metadata"][key] for key in ("namespace", "name", "uid")},
        "csi": {"driver": MOCK, "volumeHandle": handle, **source},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
    }
    create(cluster, "PersistentVolume", f"pv-{claim}", spec, annotations={"pv.kubernetes.io/provisioned-by": MOCK})


def create_claim(cluster, name, mode="Filesystem"):
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "mock", "volumeMode": mode}
    create(cluster, "PersistentVolumeClaim", name, {**spec, "resources": {"requests": {"storage": "1Gi"}}})


def create_pod(cluster, name, source=None, **container):
    use = container or {
        "volumeMounts": [{"name": "v", "mountPath": "/data"}, {"name": "v", "mountPath": "/part", "subPath": "part"}]
    }
    spec = {
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsUser": 0 if "volumeDevices" in use else 1000, "fsGroup": 2000},
        "containers": [{"name": "c", "image": "knarr.dev/busybox:1", "command": ["sleep", "3600"], **use}],
        "volumes": [{"name": "v", **(source or {"persistentVolumeClaim": {"claimName": "files"}})}],
    }
    create(cluster, "Pod", name, spec)


def in_pod(cluster, name, script):
    """Waits until the pod runs."""
    return eventually(lambda: [cluster.ok("exec", name, "--", "sh", "-c", script)], step=0.5)[0]


def calls(method):
    lines = (line.split(" ", 1) for line in (TEST / "calls").read_text().splitlines())
    return [json.loads(request) for name, request in lines if name == method]


def volume_mounts():
    """In every mount namespace: the file system's superblock goes with its last mount."""
    device = (TEST / f"{FILES}.device").readlink().name
    found = [line for line in Path("/proc/self/mountinfo").read_text().splitlines() if "kubernetes.io" in line]
    return [line for line in found if "csi/" in line] + [str(each) for each in Path("/sys/fs/ext4").glob(device)]


def wait_until_released(cluster):
    def released():
        assert volume_mounts() == []
        assert not list(Path("/var/lib/knarr/agent/pods").glob("*/volumes/kubernetes.io~csi"))
        status = cluster.json("get", "node", cluster.node)["status"]
        assert not status.get("volumesInUse") and not status.get("volumesAttached")
        return cluster.json("get", "volumeattachments")["items"] == []

    eventually(released, step=0.5)


def stored_text():
    return output("debugfs", "-R", "cat /file", TEST / f"{FILES}.device")


def kill(cluster, victim):
    if victim == "agent":
        os.kill(cluster.pid("agent"), signal.SIGKILL)
        return
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "exe").samefile(TEST / "csi-mock"):
                os.kill(int(process.name), signal.SIGKILL)


def test_drivers_register_with_their_topology_and_limit(cluster):
    expected = [
        {"name": LIBRARY, "nodeID": "node"},
        {"name": MOCK, "nodeID": MOCK, "topologyKeys": [f"{MOCK}/node"], "allocatable": {"count": 3}},
    ]

    def drivers():
        found = cluster.json("get", "csinode", cluster.node)["spec"]["drivers"]
        return [{key: value for key, value in driver.items() if value} for driver in found]

    eventually(lambda: drivers() == expected, step=0.5)
    assert cluster.json("get", "node", cluster.node)["metadata"]["labels"][f"{MOCK}/node"] == "some-mock-node"


def test_a_claim_is_provisioned_attached_staged_once_and_published_for_each_pod(cluster):
    create_claim(cluster, "files")
    create_pod(cluster, "first")
    provision(cluster, "files", FILES, fsType="ext4", nodeStageSecretRef={"namespace": "kube-system", "name": "stage"})
    assert in_pod(cluster, "first", "echo kept >/data/file; stat -c %g /data /part") == "2000\n2000\n"
    create_pod(cluster, "second")
    assert in_pod(cluster, "second", "cat /data/file") == "kept\n"
    [stage], [_, publish] = calls("NodeStageVolume"), calls("NodePublishVolume")
    assert stage["publish_context"] == {"device": "/dev/mock"} and stage["secrets"] == {"password": "secret"}
    assert publish["volume_context"]["csi.storage.k8s.io/pod.name"] == "second"
    cluster.ok("delete", "pod", "second")
    assert calls("NodeUnstageVolume") == [] and in_pod(cluster, "first", "cat /data/file") == "kept\n"


def test_the_node_reports_the_statistics_of_the_driver(cluster):
    node = f"/api/v1/nodes/{cluster.node}/proxy"
    pods = json.loads(cluster.ok("get", "--raw", f"{node}/stats/summary"))["pods"]
    [volume] = next(pod for pod in pods if pod["podRef"]["name"] == "first")["volume"]
    assert (volume["pvcRef"]["name"], volume["capacityBytes"]) == ("files", 100 << 30)
    line = f'kubelet_volume_stats_capacity_bytes{{namespace="default",persistentvolumeclaim="files"}} {100 << 30}'
    assert line in cluster.ok("get", "--raw", f"{node}/metrics").splitlines()


def test_a_mounted_volume_is_expanded(cluster):
    size = {"storage": "2Gi"}
    cluster.ok("patch", "pvc", "files", "-p", json.dumps({"spec": {"resources": {"requests": size}}}))
    cluster.ok("patch", "pv", "pv-files", "-p", json.dumps({"spec": {"capacity": size}}))
    status = {"allocatedResources": size, "allocatedResourceStatuses": {"storage": "NodeResizePending"}}
    cluster.ok("patch", "pvc", "files", "--subresource=status", "-p", json.dumps({"status": status}))
    cluster.ok("annotate", "pod", "first", "look=now")
    eventually(lambda: cluster.json("get", "pvc", "files")["status"]["capacity"] == size, step=0.5)
    assert [call["capacity_range"] for call in calls("NodeExpandVolume")] == [{"required_bytes": 2 << 30}]
    assert not cluster.json("get", "pvc", "files")["status"].get("allocatedResourceStatuses")
    cluster.ok("delete", "pod", "first")
    wait_until_released(cluster)


def test_a_block_volume_is_a_device_in_the_container(cluster, devices):
    create_claim(cluster, "raw", "Block")
    source = {"persistentVolumeClaim": {"claimName": "raw"}}
    create_pod(cluster, "raw", source, volumeDevices=[{"name": "v", "devicePath": "/dev/raw"}])
    provision(cluster, "raw", BLOCK)
    in_pod(cluster, "raw", "test -b /dev/raw && echo -n written | dd of=/dev/raw conv=fsync")
    cluster.ok("delete", "pod", "raw")
    wait_until_released(cluster)
    assert Path(devices[BLOCK]).read_bytes().startswith(b"written")


def test_an_inline_volume_gets_its_attributes_pod_and_token(cluster):
    source = {"csi": {"driver": LIBRARY, "readOnly": True, "volumeAttributes": {"dns-names": "web"}}}
    create_pod(cluster, "inline", source, volumeMounts=[{"name": "v", "mountPath": "/tls"}])
    context = json.loads(in_pod(cluster, "inline", "cat /tls/context"))
    assert (context["dns-names"], context["csi.storage.k8s.io/pod.name"]) == ("web", "inline")
    token = json.loads(context["csi.storage.k8s.io/serviceAccount.tokens"])["issuer"]["token"]
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview"}
    body = json.dumps({**review, "spec": {"token": token, "audiences": ["issuer"]}})
    assert json.loads(cluster.ok("create", "-o", "json", "-f", "-", stdin=body))["status"]["authenticated"]
    cluster.ok("delete", "pod", "inline")
    wait_until_released(cluster)


def test_a_pod_whose_volume_the_driver_rejects_can_be_deleted(cluster):
    create_pod(cluster, "rejected", {"csi": {"driver": LIBRARY}}, volumeMounts=[{"name": "v", "mountPath": "/tls"}])
    eventually(lambda: "readOnly must be set to 'true'" in cluster.ok("describe", "pod", "rejected"), step=0.5)
    cluster.ok("delete", "pod", "rejected")
    wait_until_released(cluster)


@pytest.mark.parametrize("victim", ["agent", "driver"])
@pytest.mark.parametrize("moment", ["before", "after"])
def test_a_kill_at_each_step_leaks_no_mount_and_loses_no_data(cluster, victim, moment):
    holds = [TEST / f"hold-{moment}-{step}" for step in STEPS]
    for hold in holds:
        hold.touch()

    def kill_at(hold):
        eventually(lambda: (TEST / "held").exists() and (TEST / "held").read_text() == hold.name)
        kill(cluster, victim)
        hold.unlink()

    (TEST / "held").unlink(missing_ok=True)
    create_pod(cluster, "pod")
    for hold in holds[:2]:
        kill_at(hold)
    assert in_pod(cluster, "pod", "cat /data/file") == "kept\n"
    cluster.ok("delete", "pod", "pod", "--wait=false")
    for hold in holds[2:]:
        kill_at(hold)
    cluster.ok("wait", "--for=delete", "pod/pod", "--timeout=120s")
    wait_until_released(cluster)
    assert stored_text() == "kept"


def test_a_pod_that_disappears_during_its_publication_while_no_agent_runs_is_released(cluster):
    hold = TEST / "hold-after-NodePublishVolume"
    hold.touch()
    create_pod(cluster, "pod")
    eventually(lambda: (TEST / "held").read_text() == hold.name)
    agent = cluster.pid("agent")
    os.kill(agent, signal.SIGSTOP)
    cluster.ok("delete", "pod", "pod", "--force")
    os.kill(agent, signal.SIGKILL)
    hold.unlink()
    wait_until_released(cluster)
    assert stored_text() == "kept"


def test_down_unmounts_the_volumes_and_up_brings_them_back(cluster):
    create_pod(cluster, "pod")
    in_pod(cluster, "pod", "cat /data/file")
    assert cluster.down().code == 0
    assert volume_mounts() == [] and stored_text() == "kept"
    assert cluster.up().code == 0
    assert in_pod(cluster, "pod", "cat /data/file") == "kept\n"


def test_purging_a_cluster_with_a_mounted_volume_keeps_its_data(cluster):
    assert volume_mounts() != []
    done = cluster.down("--purge")
    assert done.code == 0, done.err
    assert volume_mounts() == [] and stored_text() == "kept"
    assert "/var/lib/k" not in run("findmnt", "--list").out
