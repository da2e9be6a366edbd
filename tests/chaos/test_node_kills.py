"""Goal: when controllers, agent and containerd are killed with kill -9 under load, one after another and all at
once, reads, watches and Lease renewals keep working, the work continues after their restart, and no container
restarts. Method: a thread reads, lists, renews a Lease and watches its own renewals the whole time. The containers of
a Deployment are compared by id and restart count; then the Deployment is scaled up."""

import json
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support import objects
from tests.support.clusters import Cluster
from tests.support.http2 import Connection
from tests.support.polling import DEADLINE_SECONDS, eventually

LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: steady}
spec:
  replicas: 3
  selector: {matchLabels: {app: steady}}
  template:
    metadata: {labels: {app: steady}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: "knarr.dev/busybox:1", imagePullPolicy: Never, command: [sleep, "3600"]}]
"""


class Load(threading.Thread):
    """Reads, watches and renews until told to stop."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.done = threading.Event()
        self.rounds = 0
        self.errors: list[str] = []

    def run(self) -> None:
        try:
            pki = self.cluster.data_dir / "pki"
            with Connection(self.cluster.address, self.cluster.port, pki, timeout=DEADLINE_SECONDS) as client:
                self.work(client)
        except (AssertionError, OSError) as error:
            self.errors.append(repr(error))

    def work(self, client: Connection) -> None:
        def call(method: str, path: str, body: object = None) -> bytes:
            code, response = client.request(method, path, json.dumps(body).encode() if body else b"")
            assert code in (200, 201), (method, path, response)
            return response

        lease = json.loads(call("POST", LEASES, objects.lease("load", objects.now(), "default")))
        events: list[int] = []
        revision = lease["metadata"]["resourceVersion"]
        client.watch(f"{LEASES}?watch=1&resourceVersion={revision}", lambda data: events.append(data.count(b"\n")))
        while not self.done.wait(0.02):
            call("GET", "/api/v1/namespaces/default/services/kubernetes")
            call("GET", "/api/v1/pods")
            lease["spec"]["renewTime"] = objects.now()
            lease = json.loads(call("PUT", f"{LEASES}/load", lease))
            client.until(lambda: sum(events) > self.rounds)
            self.rounds += 1

    def goes_on(self) -> None:
        """Wait for ten more rounds."""
        expected = self.rounds + 10
        eventually(lambda: self.errors or self.rounds >= expected)
        assert not self.errors, self.errors


@contextmanager
def load(cluster: Cluster) -> Iterator[Load]:
    made = Load(cluster)
    made.start()
    try:
        yield made
    finally:
        made.done.set()
        made.join()
        cluster.kubectl("delete", "lease", "load")


def containers(cluster: Cluster) -> dict[str, tuple[str, str, int]]:
    """Pod name to (uid, container id, restarts) of the Deployment's pods."""
    found: dict[str, tuple[str, str, int]] = {}
    for pod in cluster.json("get", "pods", "-l", "app=steady")["items"]:
        status = pod["status"]["containerStatuses"][0]
        found[pod["metadata"]["name"]] = (pod["metadata"]["uid"], status["containerID"], status["restartCount"])
    return found


def containerd_of(cluster: Cluster) -> int:
    """The pid of the cluster's own containerd, which was started with the cluster's configuration."""
    wanted = os.fsencode(cluster.data_dir / "agent" / "containerd" / "config.toml")
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                command = (entry / "cmdline").read_bytes().split(b"\0")
            except OSError:
                continue
            if os.path.basename(command[0]) == b"containerd" and wanted in command:
                return int(entry.name)
    raise AssertionError("no containerd of this cluster runs")


def restartable(cluster: Cluster) -> dict[str, int]:
    roles = cluster.status()["roles"]
    return {
        "controllers": roles["controllers"]["pid"],
        "containerd": containerd_of(cluster),
        "agent": roles["agent"]["pid"],
    }


def restarted(cluster: Cluster, killed: dict[str, int]) -> dict[str, int]:
    """The new process ids, once all run again."""

    def new() -> dict[str, int]:
        pids = restartable(cluster)
        assert all(pid not in (None, killed[name]) for name, pid in pids.items()), pids
        return pids

    return eventually(new)


def kill(pid: int) -> None:
    os.kill(pid, signal.SIGKILL)


def test_death_of_controllers_agent_and_containerd_stops_nothing(real: Cluster) -> None:
    real.ok("apply", "-f", "-", stdin=DEPLOYMENT)
    try:
        real.ok("rollout", "status", "deployment/steady", "--timeout=120s")
        before = containers(real)
        assert len(before) == 3 and all(restarts == 0 for _, _, restarts in before.values())
        with load(real) as running:
            running.goes_on()
            pids = restartable(real)
            for pid in pids.values():
                kill(pid)
                running.goes_on()
            pids = restarted(real, pids)
            for pid in pids.values():  # all at the same moment
                kill(pid)
            running.goes_on()
            restarted(real, pids)
            # the cluster works again: controllers create pods, and the agent runs them with a containerd that responds
            real.ok("scale", "deployment/steady", "--replicas=5")
            eventually(lambda: real.json("get", "deployment", "steady")["status"].get("readyReplicas") == 5)
            running.goes_on()
        after = containers(real)
        assert len(after) == 5 and {name: after.get(name) for name in before} == before, (
            "a container was restarted or replaced"
        )
        name = next(iter(before))
        assert real.ok("exec", name, "--", "echo", "alive").strip() == "alive"
    finally:
        real.kubectl("delete", "deployment", "steady", "--wait=false")
        eventually(lambda: not real.json("get", "pods", "-l", "app=steady")["items"])
