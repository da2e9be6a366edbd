"""Goal: data in a claimed volume survives the pod, and is deleted with the claim. Method: kubectl and real
containers with the default class; the folder on the node is checked."""

import json

from tests.support.hosts import HostCluster
from tests.support.polling import eventually

CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
"""


def pod(name: str, command: str) -> str:
    spec = {
        "restartPolicy": "Never",
        "securityContext": {"runAsUser": 1000},
        "containers": [
            {
                "name": "c",
                "image": "knarr.dev/busybox:1",
                "command": ["sh", "-c", command],
                "volumeMounts": [{"name": "v", "mountPath": "/data"}],
            }
        ],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})


def test_data_outlives_its_pods_and_goes_with_its_claim(real: HostCluster) -> None:
    real.ok("create", "namespace", "storage")
    try:
        real.ok("apply", "-n", "storage", "-f", "-", stdin=CLAIM)
        real.ok("apply", "-n", "storage", "-f", "-", stdin=pod("writer", "echo kept > /data/file"))
        real.ok("wait", "-n", "storage", "pod/writer", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s")
        claim = real.json("get", "pvc", "-n", "storage", "data")
        assert claim["status"]["phase"] == "Bound" and claim["spec"]["storageClassName"] == "local-path"
        folder = real.data_dir / "volumes" / claim["spec"]["volumeName"]
        assert (folder / "file").read_text() == "kept\n"
        real.ok("delete", "-n", "storage", "pod", "writer")
        eventually(lambda: "knarr.dev/directory-created" in real.ok("get", "pv", folder.name, "-o", "json"))
        away = folder.rename(real.data_dir / "away")
        real.ok("apply", "-n", "storage", "-f", "-", stdin=pod("reader", "cat /data/file; sleep 3600"))
        eventually(lambda: f"{folder.name} is missing" in real.ok("get", "events", "-n", "storage"))
        assert not folder.exists()
        away.rename(folder)
        real.ok("wait", "-n", "storage", "pod/reader", "--for=condition=Ready", "--timeout=120s")
        assert eventually(lambda: real.ok("logs", "-n", "storage", "reader")) == "kept\n"
        real.ok("delete", "-n", "storage", "pvc", "data", "--wait=false")
        assert "Terminating" in real.ok("get", "pvc", "-n", "storage", "data"), "a pod uses it"
        real.ok("delete", "-n", "storage", "pod", "reader", "--grace-period=1")
        eventually(lambda: not folder.exists() and "No resources" in real.kubectl("get", "pv").err)
    finally:
        real.ok("delete", "namespace", "storage", "--wait=false")


DATABASE = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: knarr.dev/busybox:1
        command: [sh, -c, "hostname >> /data/starts; exec sleep 3600"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: each}
spec:
  selector: {matchLabels: {app: each}}
  template:
    metadata: {labels: {app: each}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "knarr.dev/busybox:1", command: [sleep, "3600"]}]
"""


def test_each_pod_of_a_set_finds_its_own_data_again(real: HostCluster) -> None:
    real.ok("create", "namespace", "sets")
    try:
        real.ok("apply", "-n", "sets", "-f", "-", stdin=DATABASE)
        for owner in ("statefulset/db", "daemonset/each"):
            real.ok("rollout", "status", "-n", "sets", owner, "--timeout=120s")
        real.ok("delete", "pod", "-n", "sets", "db-1")
        real.ok("rollout", "status", "-n", "sets", "statefulset/db", "--timeout=120s")
        for name, starts in (("db-0", 1), ("db-1", 2)):
            read = ("exec", "-n", "sets", name, "--", "cat", "/data/starts")
            eventually(lambda read=read, expected=f"{name}\n" * starts: real.ok(*read) == expected)
    finally:
        real.ok("delete", "namespace", "sets", "--wait=false")
