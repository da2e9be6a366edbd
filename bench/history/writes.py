"""The CPU time of the server process for each write, with history on and off.

Both servers run at once, and get small batches in turn, so that a machine's drift affects both alike. The time runs
until the history has been compressed and written.
"""

import json
import random
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from bench.harness.results import HISTORY_OFF, HISTORY_ON, Figure
from bench.history.requests import SETTLE_SECONDS, read_history, send
from tests.support import objects, processes
from tests.support.http2 import Connection, Request
from tests.support.servers import Composed

BATCH, BATCHES = 200, 30
CORE = f"/api/v1/namespaces/{objects.NAMESPACE}"
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{objects.NAMESPACE}/deployments"
STRATEGIC = "application/strategic-merge-patch+json"
CONTROLLERS = "controllers"  # the name of their certificate
OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "8c6f0a52-7d1e-4b39-9f04-5e2a61c7d3b8"}


class Workload(NamedTuple):
    """batch: the requests of a turn, from a connection and the turn's number."""

    label: str
    user: str
    batch: Callable[[Connection, int], list[Request]]


def encoded(body: Any) -> bytes:
    return json.dumps(body, separators=(",", ":")).encode()


def replica(number: int, turn: int) -> dict[str, Any]:
    pod = objects.pod(number, f"r{turn}")
    pod["metadata"]["ownerReferences"] = [OWNER | {"controller": True}]
    return pod


def create_replicas(_client: Connection, turn: int) -> list[Request]:
    return [Request("POST", f"{CORE}/pods", encoded(replica(number, turn))) for number in range(BATCH)]


def patch_statuses(_client: Connection, turn: int) -> list[Request]:
    body = encoded({"status": {"phase": "Running", "message": f"m{turn}"}})
    names = (replica(number, turn)["metadata"]["name"] for number in range(BATCH))
    return [Request("PATCH", f"{CORE}/pods/{name}/status", body, STRATEGIC) for name in names]


def create_config_maps() -> Iterator[Request]:
    for number in range(BATCH):
        values = random.Random(number)
        text = "".join(f"option-{line} = {values.randrange(10**10)}\n" for line in range(45))
        config_map = {"metadata": {"name": f"c{number}"}, "data": {"app.conf": text}}
        yield Request("POST", f"{CORE}/configmaps", encoded(config_map))


def edit_config_maps(_client: Connection, turn: int) -> list[Request]:
    body = encoded({"data": {"version": str(turn)}})
    return [Request("PATCH", f"{CORE}/configmaps/c{number}", body, STRATEGIC) for number in range(BATCH)]


def edit_deployments(_client: Connection, turn: int) -> list[Request]:
    body = encoded({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": f"web:{turn}"}]}}}})
    return [Request("PATCH", f"{DEPLOYMENTS}/d{number}", body, STRATEGIC) for number in range(BATCH)]


def renewals(client: Connection) -> Iterator[Request]:
    """An update of each Lease that changes only its time, as a kubelet sends it."""
    code, body = client.request("GET", objects.LEASES)
    assert code == 200, body
    for lease in json.loads(body)["items"]:
        lease |= {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease"}
        lease["spec"]["renewTime"] = objects.now()
        yield Request("PUT", f"{objects.LEASES}/{lease['metadata']['name']}", json.dumps(lease).encode())


def renew_leases(client: Connection, _turn: int) -> list[Request]:
    """This lists the Leases for their versions, at the same cost for both servers."""
    return list(renewals(client))


# In this order, because the second uses the pods of the first.
WORKLOADS = (
    Workload("a controller creates a replica", CONTROLLERS, create_replicas),
    Workload("patch a pod's status", CONTROLLERS, patch_statuses),
    Workload("edit a ConfigMap of 1 KB", "admin", edit_config_maps),
    Workload("edit a Deployment's image", "admin", edit_deployments),
    Workload("renew a Lease", "admin", renew_leases),
)


def prepare(client: Connection) -> None:
    """Create the objects that are edited, and let the controllers' user write."""
    objects.prepare_namespace(client)
    subject = {"kind": "User", "name": "system:kube-controller-manager"}
    binding = {"metadata": {"name": "bench"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}}
    path = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
    requests = [Request("POST", path, encoded(binding | {"subjects": [subject]})), *create_config_maps()]
    for number in range(BATCH):
        labels = {"app": f"d{number}"}
        template = {"metadata": {"labels": labels}, "spec": objects.pod(number)["spec"]}
        spec = {"selector": {"matchLabels": labels}, "template": template}
        requests += [
            Request("POST", DEPLOYMENTS, encoded({"metadata": {"name": f"d{number}"}, "spec": spec})),
            Request("POST", objects.LEASES, encoded(objects.lease(f"l{number}", objects.now()))),
        ]
    send(client, requests)


@contextmanager
def both_servers(directory: Path) -> Iterator[dict[str, Composed]]:
    """Afterwards, this checks that the history is complete."""
    with ExitStack() as stack:
        servers = {}
        for name in (HISTORY_OFF, HISTORY_ON):
            folder = directory / name.replace(" ", "-")
            folder.mkdir()
            server = Composed(folder / "server", history=name == HISTORY_ON)
            servers[name] = stack.enter_context(server)
            with server.connect() as client:
                prepare(client)
        for workload in WORKLOADS:  # This turn fills the caches.
            take_turns(servers, workload, range(1))
        yield servers
        with servers[HISTORY_ON].connect() as client:
            assert len(read_history(client, {"resource": "configmaps", "name": "c0"})) > 2


def take_turns(servers: dict[str, Composed], workload: Workload, turns: range) -> None:
    with ExitStack() as stack:
        clients = [stack.enter_context(server.connect(workload.user)) for server in servers.values()]
        for turn in turns:
            for client in clients if turn % 2 else reversed(clients):
                send(client, workload.batch(client, turn))


def measure(directory: Path) -> list[Figure]:
    figures = []
    with both_servers(directory) as servers:
        time.sleep(SETTLE_SECONDS)
        for workload in WORKLOADS:
            before = {name: processes.cpu_precise(server.pid) for name, server in servers.items()}
            take_turns(servers, workload, range(1, BATCHES + 1))
            time.sleep(SETTLE_SECONDS)
            used = {name: processes.cpu_precise(server.pid) - before[name] for name, server in servers.items()}
            each = {name: seconds / (BATCH * BATCHES) * 1e6 for name, seconds in used.items()}
            figures.append(Figure(workload.label, "us/request", each))
    return figures
