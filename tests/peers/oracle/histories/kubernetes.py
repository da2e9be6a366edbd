"""Plays sequences on etcd, kube-apiserver, kube-controller-manager and kube-scheduler.

All sequences take their next step together, and then the whole cluster settles. A pause in one namespace would prove
nothing while the controllers are busy with others.
"""

import asyncio
import json
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from pathlib import Path

from knarr.client.http import HttpClient
from knarr.client.protocol import Resource

from tests.peers.oracle.histories import storage, workloads
from tests.peers.oracle.histories.history import History
from tests.peers.oracle.histories.stage import Stage, Step, stage
from tests.peers.oracle.histories.state import Objects
from tests.support.peer import APISERVER, CONTROLLERS, ETCD, SCHEDULER, Peer

AUTHORS = (
    workloads.Deployment, workloads.StatefulSet, storage.Binding, workloads.Job, workloads.Deployment,
    workloads.DaemonSet, storage.LocalVolumes, workloads.StatefulSet, workloads.Deployment, storage.Binding,
    workloads.Deployment, workloads.StatefulSet, storage.Binding, workloads.Job, workloads.Deployment,
    workloads.GradualDaemonSet, storage.LocalVolumes, workloads.StatefulSet, workloads.Job, storage.LocalVolumes,
)  # fmt: skip
STEPS = 20
QUIET_SECONDS = 2.5
"""The Job controller, the binder's resync, the node monitor and the scheduler's back-off each wait up to a second."""
RUNNING = (
    "daemonset", "deployment", "disruption", "garbagecollector", "job", "nodelifecycle", "persistentvolume-binder",
    "podgc", "pv-protection", "pvc-protection", "replicaset", "resourcequota", "serviceaccount", "statefulset",
    "taint-eviction-controller",
)  # fmt: skip
FLAGS = {
    ETCD: ["--unsafe-no-fsync"],
    APISERVER: [
        "--enable-priority-and-fairness=false", "--max-mutating-requests-inflight=0", "--max-requests-inflight=0",
    ],
    CONTROLLERS: [
        f"--controllers={','.join(RUNNING)}", "--kube-api-qps=5000", "--kube-api-burst=5000",
        "--pvclaimbinder-sync-period=1s", "--node-monitor-period=1s", "--node-monitor-grace-period=24h",
        "--node-eviction-rate=1000",
    ],
}  # fmt: skip
CORE = (
    "configmaps", "endpoints", "limitranges", "namespaces", "nodes", "persistentvolumeclaims", "persistentvolumes",
    "pods", "podtemplates", "replicationcontrollers", "resourcequotas", "secrets", "serviceaccounts", "services",
)  # fmt: skip
RBAC = "rbac.authorization.k8s.io"

Script = Callable[[Objects], Iterator[Step]]


def generate(seeds: Sequence[int]) -> list[History]:
    def script(seed: int) -> Script:
        return lambda objects: islice(AUTHORS[seed % len(AUTHORS)](seed, objects).steps(), STEPS)

    return _run([(seed, script(seed)) for seed in seeds])


def repeat(histories: Sequence[History]) -> list[History]:
    """The same steps again. Each ends with its first state that is not the recorded one."""

    def script(history: History) -> Script:
        def steps(objects: Objects) -> Iterator[Step]:
            for step, state in zip(history.steps, history.states, strict=True):
                yield step
                if objects.state() != {path: value for path, value in state.items() if path != "refused"}:
                    return

        return steps

    return _run([(history.seed, script(history)) for history in histories])


def _run(scripts: Sequence[tuple[int, Script]]) -> list[History]:
    async def play(peer: Peer) -> list[History]:
        async with stage(peer.kubeconfig) as on:
            await start_controllers(on.http, peer, preemption=False)
            return await _rounds(on, scripts)

    with _server() as peer:
        histories = asyncio.run(play(peer))
        assert all(process.poll() is None for process in peer.processes.values()), peer.diagnosis()
        return histories


async def _rounds(on: Stage, scripts: Sequence[tuple[int, Script]]) -> list[History]:
    histories = [History(seed) for seed, _ in scripts]
    spaces = await asyncio.gather(*(on.begin(seed) for seed, _ in scripts))
    playing = [
        (each, objects, script(objects)) for each, objects, (_, script) in zip(histories, spaces, scripts, strict=True)
    ]
    while due := [(history, objects, step) for history, objects, steps in playing if (step := next(steps, None))]:
        allowed = await asyncio.gather(*(on.execute(objects, step) for _, objects, step in due))
        await on.quiet(QUIET_SECONDS)
        for (history, objects, step), was_allowed in zip(due, allowed, strict=True):
            history.steps.append(step)
            history.states.append(objects.state() | ({} if was_allowed else {"refused": True}))
    return histories


@contextmanager
def _server() -> Iterator[Peer]:
    with tempfile.TemporaryDirectory() as folder, Peer(Path(folder, "peer"), False, FLAGS).running() as peer:
        yield peer


async def start_controllers(http: HttpClient, peer: Peer, *, preemption: bool) -> None:
    """As a user who may do everything but write Events, which would double the server's work."""
    groups = [group["name"] for group in json.loads(await http.request("GET", "/apis"))["groups"]]
    rules = [
        {"apiGroups": [group for group in groups if group != "events.k8s.io"], "resources": ["*"], "verbs": ["*"]},
        {
            "apiGroups": [""],
            "resources": [*CORE, "*/status", "*/binding", "*/scale", "*/finalizers", "*/finalize"],
            "verbs": ["*"],
        },
        {"apiGroups": ["", "events.k8s.io"], "resources": ["events"], "verbs": ["list", "watch", "deletecollection"]},
    ]
    name, user = {"metadata": {"name": "histories"}}, f"system:{CONTROLLERS}"
    await http.create(Resource(RBAC, "v1", "clusterroles", "ClusterRole", False), name | {"rules": rules})
    bindings = Resource(RBAC, "v1", "clusterrolebindings", "ClusterRoleBinding", False)
    binding = {"roleRef": {"kind": "ClusterRole", "name": "histories"}, "subjects": [{"kind": "User", "name": user}]}
    await http.create(bindings, name | binding)
    await http.delete(bindings, user)
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": f"{CONTROLLERS}.conf", "qps": 5000, "burst": 5000},
        "leaderElection": {"leaderElect": False},
        "parallelism": 1,
        "podMaxBackoffSeconds": 1,
    }
    if not preemption:
        config["profiles"] = [{"plugins": {"postFilter": {"disabled": [{"name": "*"}]}}}]
    (peer.folder / "scheduler.json").write_text(json.dumps(config))
    peer.spawn(SCHEDULER, f"--config={peer.folder / 'scheduler.json'}", "--secure-port=0")
    peer.spawn(CONTROLLERS, f"--kubeconfig={CONTROLLERS}.conf", "--leader-elect=false", "--secure-port=0")
