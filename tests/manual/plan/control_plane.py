"""Starts etcd, kube-apiserver, kube-controller-manager and kube-scheduler, with short timers."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.protocol import Resource

from tests.manual.plan.clusters import CLASSES, PRIORITIES, Object
from tests.peers.oracle.histories import kubernetes
from tests.support.peer import APISERVER, CONTROLLERS, ETCD, Peer

PLANNER = "planner"
RUNNING = (*kubernetes.RUNNING, "endpointslice", "namespace", "root-ca-cert-publisher")
STORAGE_CLASSES = Resource("storage.k8s.io", "v1", "storageclasses", "StorageClass", False)
PRIORITY_CLASSES = Resource("scheduling.k8s.io", "v1", "priorityclasses", "PriorityClass", False)
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [
        {"level": "Request", "users": [PLANNER], "verbs": ["create", "update", "patch", "delete", "deletecollection"]}
    ],
}
_STARTING = asyncio.Lock()  # two that start together could choose the same free port


class ControlPlane:
    """http: the administrator's client. The plan has a user of its own, whose writes are audited."""

    def __init__(self, folder: Path, peer: Peer, http: HttpClient) -> None:
        self.folder = folder
        self.peer = peer
        self.http = http
        self.planner_kubeconfig = folder / "planner.conf"
        config = json.loads(peer.kubeconfig.read_text())
        config["users"][0]["user"] = {"token": PLANNER}
        self.planner_kubeconfig.write_text(json.dumps(config))

    def is_busy(self) -> bool:
        """Whether a thread runs or waits for a CPU. On a busy machine, a pause in the changes alone proves nothing."""
        for pid in self.peer.control():
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with suppress(OSError):  # the thread has ended
                    if (thread / "stat").read_text().rpartition(") ")[2].startswith("R"):
                        return True
        return False

    def planner_writes(self) -> list[str]:
        """The plans' requests that were neither reads, dry runs nor questions about the user's own rights."""
        events = map(json.loads, (self.folder / "audit.log").read_text().splitlines())
        return [f"{event['verb']} {event['requestURI']}" for event in events if not _is_harmless(event)]


def _is_harmless(event: Object) -> bool:
    body = event.get("requestObject")
    options = body.get("deleteOptions", body) if isinstance(body, dict) else {}
    is_dry_run = "dryRun=All" in event["requestURI"] or options.get("dryRun") == ["All"]
    return is_dry_run or event["objectRef"]["resource"].startswith("selfsubject")


def _prepare(folder: Path) -> Peer:
    folder.mkdir()
    (folder / "tokens.csv").write_text(f"{PLANNER},{PLANNER},{PLANNER},system:masters\n")
    (folder / "audit.json").write_text(json.dumps(AUDIT_POLICY))
    (folder / "audit.log").touch()
    flags = {
        ETCD: kubernetes.FLAGS[ETCD],
        APISERVER: [
            *kubernetes.FLAGS[APISERVER], f"--token-auth-file={folder / 'tokens.csv'}",
            f"--audit-policy-file={folder / 'audit.json'}", f"--audit-log-path={folder / 'audit.log'}",
            "--default-unreachable-toleration-seconds=2",
        ],
        CONTROLLERS: [
            f"--controllers={','.join(RUNNING)}", "--kube-api-qps=5000", "--kube-api-burst=5000",
            "--root-ca-file=ca.crt", "--pvclaimbinder-sync-period=1s", "--resource-quota-sync-period=2s",
            "--node-monitor-period=1s", "--node-monitor-grace-period=20s", "--node-eviction-rate=1000",
        ],
    }  # fmt: skip
    return Peer(folder / "peer", False, flags)


@asynccontextmanager
async def control_plane(folder: Path) -> AsyncIterator[ControlPlane]:
    peer = _prepare(folder)
    try:
        async with _STARTING:
            await asyncio.to_thread(peer.start, False)
        async with HttpClient(load_kubeconfig(peer.kubeconfig), user_agent="plan-test") as http:
            await kubernetes.start_controllers(http, peer, preemption=True)
            for name, fields in CLASSES.items():
                late = {"metadata": {"name": name}, "volumeBindingMode": "WaitForFirstConsumer"}
                await http.create(STORAGE_CLASSES, late | fields)
            for name, value in PRIORITIES.items():
                await http.create(PRIORITY_CLASSES, {"metadata": {"name": name}, "value": value})
            yield ControlPlane(folder, peer, http)
    finally:
        peer.stop()
