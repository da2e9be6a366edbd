"""Goal: pods with `hostUsers: false` run on ids of their own, with volumes and devices, and the data directory stays
closed. Method: one cluster on containerd 2 goes through the tests below, in their order."""

import json
import os
import signal
from pathlib import Path

import pytest
from knarr.agent.user_namespaces.traversal import BUNDLES, Traversal

from tests.cluster.agent.node import TestNode
from tests.support.clusters import eventually, logs
from tests.support.file_access import NOBODY, accessible_paths
from tests.support.hosts import HostCluster, hosts

IMAGE = "knarr.dev/busybox:1"
VOLUMES = {
    "claim": {"persistentVolumeClaim": {"claimName": "data"}},
    "secret": {"secret": {"secretName": "secret", "defaultMode": 0o400}},
    "empty": {"emptyDir": {}},
    "image": {"image": {"reference": IMAGE}},
}
DEVICE = {"limits": {"example.com/resource": "1"}}


@pytest.fixture(scope="module")
def cluster(images):
    with hosts(1) as [(name, address)]:
        made = HostCluster(Path("/var/lib/knarr"), address, 6443, "cri", node="mapped", namespace=name)
        try:
            done = made.up()
            assert done.code == 0, done.err + logs(made)
            assert made.knarr("image", "load", images).code == 0
            create(made, "Secret", "secret", stringData={"key": "hidden"})
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
            create(made, "PersistentVolumeClaim", "data", spec=claim)
            yield made
        finally:
            if made.data_dir.exists():
                print(logs(made), made.kubectl("get", "events").out)
                made.down("--purge")


def create(cluster, kind, name, **fields):
    body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}
    cluster.ok("create", "-f", "-", stdin=json.dumps(body))


def start(cluster, name, host_users=False, volumes=VOLUMES, **fields):
    mounts = [{"name": volume, "mountPath": f"/{volume}"} for volume in volumes]
    mounts.append({"name": "secret", "mountPath": "/key", "subPath": "key"})
    command = ["sh", "-c", "echo started; trap exit TERM; sleep 3600 & wait"]
    container = {"name": "c", "image": IMAGE, "command": command, "volumeMounts": mounts, **fields}
    listed = [{"name": volume, **source} for volume, source in volumes.items()]
    create(cluster, "Pod", name, spec={"hostUsers": host_users, "containers": [container], "volumes": listed})
    cluster.ok("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=90s")


def shell(cluster, pod, script):
    return cluster.ok("exec", pod, "--", "sh", "-ec", script).split()


def first_id(cluster, pod):
    inside, outside, count = map(int, shell(cluster, pod, "sort -u /proc/self/uid_map /proc/self/gid_map"))
    assert (inside, count) == (0, 65536) and outside >= count and outside % count == 0
    return outside


def until_restarted(cluster, pod, count):
    def check():
        [status] = cluster.json("get", "pod", pod)["status"]["containerStatuses"]
        return status["restartCount"] >= count and status["ready"]

    eventually(check, step=2)


async def test_a_sandbox_that_an_older_agent_started_without_a_user_namespace_is_replaced(monkeypatch):
    async with TestNode(Path("/var/lib/older")) as node:
        with monkeypatch.context() as older:
            older.setattr("knarr.agent.pods.container_start.has_user_namespace", lambda _: False)
            node.run("p", {"command": ["cat", "/proc/self/uid_map"]}, hostUsers=False, restartPolicy="Never")
            await node.api.until(lambda: "CreateContainerConfigError" in str(node.container("p")))
            await node.stop_agent()
        await node.start_agent()
        await node.until_ended("p")
        await node.until_logged("p", "65536")


def test_volumes_show_the_same_owners_in_every_pod(cluster):
    start(cluster, "plain", host_users=True)
    shell(cluster, "plain", "umask 077; echo old >/claim/old; echo x >/dev/shm/x")
    start(cluster, "one")
    script = "cat /claim/old /secret/key /key; touch /claim/new /empty/new /new; chown 5:6 /claim/new; /image/bin/true"
    assert shell(cluster, "one", script) == ["old", "hiddenhidden"]
    assert shell(cluster, "plain", "stat -c %u:%g /claim/new") == ["5:6"]
    assert cluster.ok("logs", "one") == "started\n"
    assert cluster.json("get", "node", cluster.node)["status"]["runtimeHandlers"][0]["features"]["userNamespaces"]


def test_no_other_user_can_read_anything_in_the_data_directory(cluster):
    data, user = cluster.data_dir, first_id(cluster, "one")
    assert data.stat().st_mode & 0o777 == 0o700
    assert not accessible_paths(data, NOBODY) and not accessible_paths(data, user)
    with Traversal(data, data / "agent/logs").allowed_for(user):  # as while a container starts
        assert not accessible_paths(data, NOBODY)
        own = [bundle for bundle in (data / BUNDLES).glob("*/*") if bundle.stat().st_gid == user]
        found = accessible_paths(data, user)
    others = {path for path in found if not any(map(path.is_relative_to, own))}
    assert found > others
    assert not [path for path in others if not (path.is_dir() and path.is_relative_to(data / "agent/logs"))]


def test_ranges_survive_a_restart_of_the_agent(cluster):
    before = first_id(cluster, "one")
    os.kill(cluster.pid("agent"), signal.SIGKILL)
    start(cluster, "two", securityContext={"procMount": "Unmasked"})
    assert "/proc/keys" not in shell(cluster, "two", "cat /proc/mounts")
    cluster.kubectl("exec", "one", "--", "kill", "1")
    until_restarted(cluster, "one", 1)
    assert first_id(cluster, "one") == before != first_id(cluster, "two")


def test_ranges_and_devices_survive_the_death_of_all_containers(cluster):
    shared = {"plugins": "/var/lib/kubelet/device-plugins", "tmp": "/tmp"}
    volumes = {name: {"hostPath": {"path": path, "type": "DirectoryOrCreate"}} for name, path in shared.items()}
    volumes["program"] = {"hostPath": {"path": os.environ["DEVICE_PLUGIN"]}}
    mounts = [{"name": name, "mountPath": shared.get(name, "/plugin")} for name in volumes]
    start(cluster, "plugin", True, volumes, command=["/plugin"], volumeMounts=mounts)
    for pod in ("three", "four"):
        start(cluster, pod, resources=DEVICE)
    cluster.ok("delete", "pod", "plain", "one", "two", "three")
    before = first_id(cluster, "four"), shell(cluster, "four", "ls /tmp")
    assert before[1] == ["Dev-2"]
    for pid in (cluster.pid("agent"), *cluster.tasks().values()):
        os.kill(pid, signal.SIGKILL)
    until_restarted(cluster, "four", 1)
    assert (first_id(cluster, "four"), shell(cluster, "four", "ls /tmp")) == before
