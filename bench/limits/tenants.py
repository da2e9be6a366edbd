"""One tenant's everyday work on a quiet node, and beside another tenant's worst cases. Needs root."""

import json
import multiprocessing
import resource
import socket
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from knarr import Client
from knarr.kits.system import netns
from knarr.sdk.sync import SyncClient

from bench.harness.isolation import isolated
from bench.harness.results import QUIET_NODE, Figure, column
from bench.limits import noisy_tenant
from bench.limits.api import Request, Session, User, post
from bench.limits.noisy_tenant import dns_query, pod_spec
from tests.support.host_clusters import HostCluster, cluster_of
from tests.support.processes import cpu_seconds, peak_bytes, status_bytes
from tests.support.sides import local_images

NAMESPACE = "ordinary"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
NOISY = "beside the worst cases"
ROUNDS, REPEATS = {QUIET_NODE: 7, NOISY: 21}, 10
PAUSE_SECONDS = 0.2
"""With it, the noisy rounds last longer than a node's grace period."""
SECONDS_MAX = 120
ROLES = ("agent", "server", "controllers")
GROWTH_BYTES_MAX = 1 << 30
"""Of each process. The cap is relative, because RLIMIT_DATA also counts memory that is reserved and never used."""
WEB = "echo marker | tee /tmp/index.html; exec httpd -f -p 8080 -h /tmp"


class OrdinaryTenant:
    """Each of its operations raises if it fails."""

    def __init__(self, host: HostCluster, client: SyncClient, user: User) -> None:
        self._client, self._session, self._pods = client, Session(user), 0
        service = post(f"{CORE}/services", "web", spec={"selector": {"app": "web"}, "ports": [{"port": 8080}]})
        self._service_address = json.loads(self._session.require(service))["spec"]["clusterIP"]
        self._start("web", WEB)
        self._start("client", "sleep 3600")
        self._process = process_of(host, "client")
        words = (self._process / "root/etc/resolv.conf").read_text().split()
        self.dns_address = words[words.index("nameserver") + 1]

    def medians_ms(self, rounds: int) -> dict[str, float]:
        times = defaultdict[str, list[float]](list)
        self._session.close()  # the server may have closed it while it was idle
        for _ in range(rounds):
            self._pods += 1
            times["start a pod"].append(milliseconds(lambda: self._start(f"new-{self._pods}", "sleep 3600")))
            self._session.require(Request("DELETE", f"{CORE}/pods/new-{self._pods}"))
            for _ in range(REPEATS):
                time.sleep(PAUSE_SECONDS)
                with (self._process / "ns/net").open() as network, netns.inside_namespace(network.fileno()):
                    times["resolve a name"].append(milliseconds(self._resolve))
                    times["get a page from a Service"].append(milliseconds(self._get_page))
                times["search its logs"].append(milliseconds(self._search))
        return {label: statistics.median(values) for label, values in times.items()}

    def _start(self, name: str, script: str) -> None:
        self._session.require(post(f"{CORE}/pods", name, {"labels": {"app": name}}, spec=pod_spec(script)))
        self._client.wait(f"pod/{name}", "condition=Ready", namespace=NAMESPACE, timeout=SECONDS_MAX)

    def _resolve(self) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(5)
            client.sendto(dns_query(f"web.{NAMESPACE}.svc.cluster.local"), (self.dns_address, 53))
            assert socket.inet_aton(self._service_address) in client.recv(512)

    def _get_page(self) -> None:
        with socket.create_connection((self._service_address, 8080), 5) as client, client.makefile("rb") as response:
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            assert b"marker" in response.read()

    def _search(self) -> None:
        found = self._session.require(Request("GET", f"/knarr/v1/logs?namespace={NAMESPACE}&pod=web&grep=mark"))
        assert b"marker" in found, found


def milliseconds(operation: Callable[[], None]) -> float:
    began = time.perf_counter()
    operation()
    return (time.perf_counter() - began) * 1000


def process_of(host: HostCluster, pod: str) -> Path:
    """The directory in /proc of a pod's container."""
    variable = f"HOSTNAME={pod}".encode()
    processes = (Path(f"/proc/{pid}") for pid in host.tasks().values())
    return next(each for each in processes if variable in (each / "environ").read_bytes().split(b"\0"))


@contextmanager
def worst_cases(host: HostCluster, client: SyncClient, user: User, dns_address: str) -> Iterator[None]:
    with closing(Session(user)) as session:
        for request in noisy_tenant.objects():
            session.require(request)
        client.wait("pod/labels", "condition=Ready", namespace=noisy_tenant.NAMESPACE, timeout=SECONDS_MAX)
        has_address = "jsonpath={.status.loadBalancer.ingress[0].ip}"
        client.wait("service/balancer", has_address, namespace=noisy_tenant.NAMESPACE, timeout=SECONDS_MAX)
        noisy_tenant.take_api_port(session)
    context = multiprocessing.get_context("spawn")
    started, stop = context.Event(), context.Event()
    load = noisy_tenant.Load(user, f"{process_of(host, 'labels')}/ns/net", dns_address, stop)
    process = context.Process(target=load.run, args=(started,))
    process.start()
    try:
        assert started.wait(5 * SECONDS_MAX), "the load did not start"
        yield
    finally:
        stop.set()
        process.join(SECONDS_MAX)
        process.kill()
    assert process.exitcode == 0, "the load failed, or got too little CPU time to end"


def ready_since(client: SyncClient, node: str) -> str:
    [ready] = [each for each in client.get(f"node/{node}").status.conditions if each.type == "Ready"]
    assert ready.status == "True", ready
    return str(ready.lastTransitionTime)


def observe(name: str, tenant: OrdinaryTenant, pids: dict[str, int]) -> list[Figure]:
    began, used = time.monotonic(), {role: cpu_seconds([pid]) for role, pid in pids.items()}
    rows = [(label, "ms", value) for label, value in tenant.medians_ms(ROUNDS[name]).items()]
    for role, pid in pids.items():
        rows.append((f"{role}: CPU", "cores", (cpu_seconds([pid]) - used[role]) / (time.monotonic() - began)))
        rows.append((f"{role}: peak memory", "MB", peak_bytes(pid) / 1e6))
    return column(name, rows)


def measure(directory: Path) -> list[Figure]:
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    with cluster_of(directory, local_images(), masters=1, nodes=0) as [host], Client.sync(host.kubeconfig) as client:
        pids = {role: host.pid(role) for role in ROLES}
        for pid in pids.values():
            limit = status_bytes(pid, "VmData") + GROWTH_BYTES_MAX
            resource.prlimit(pid, resource.RLIMIT_DATA, (limit, limit))
        with closing(Session(User(host.address, host.port, host.data_dir / "pki"))) as admin:
            ordinary, noisy = admin.tenant(NAMESPACE), admin.tenant(noisy_tenant.NAMESPACE)
        tenant = OrdinaryTenant(host, client, ordinary)
        since = ready_since(client, host.node)
        quiet = observe(QUIET_NODE, tenant, pids)
        with worst_cases(host, client, noisy, tenant.dns_address):
            loaded = observe(NOISY, tenant, pids)
        assert ready_since(client, host.node) == since, "the node was not Ready all the time"
        assert pids == {role: host.pid(role) for role in pids}, "a process has restarted"
    return [*quiet, *loaded]
