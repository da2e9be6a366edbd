"""Three masters under the scenario `workloads`, settled and ready to be measured. This process is the harness.

The set-up uses both cores. Afterwards the masters have one core and the harness the other, at the same priority.
"""

import asyncio
import json
import os
import re
import signal
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import batched
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.errors import AlreadyExists
from knarr.client.resources import SECRETS
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.conventions import node_leases
from knarr.kits.crypto.certificates import PEM, CertificateSpec, sign
from knarr.kits.polling import Polls
from knarr.load import workloads
from knarr.load.certificates import User
from knarr.load.fleet import Fleet
from knarr.load.host import PORT_RANGE
from knarr.load.run import KeptRun, kept_run
from knarr.load.scenario import Fill, Scenario, load_scenario
from knarr.load.steps import StepRunner

from bench.harness.results import Unavailable
from bench.masters import COMMAND, NO_BACKUPS
from bench.scale import bulk, hosts
from bench.scale.balancer import Balancer
from bench.scale.hosts import Master
from bench.scale.levels import Levels
from tests.support import processes
from tests.support.etcds import etcd
from tests.support.http2 import Connection

RUN = "0000be4c"
FLAGS = ("--cluster-cidr", bulk.RANGES, "--node-cidr-mask-size", str(bulk.RANGE_PREFIX))
MASTER_FLAGS = (*NO_BACKUPS, "--store-quota", "8Gi")
# Some virtual machines evict idle pages although memory is free. etcd then stalls when it reads or compacts old keys.
ETCD_FLAGS = ("--memory-mlock",)
SOURCE_PORTS = "10000 60999"  # The default range would limit the nodes' connections.
FILL_RATE = 200.0  # pods a second, where they are created through the API
CONCURRENT_SECRETS = 64
# Controllers count as idle if they use less than this for several samples in a row.
IDLE_CORES, IDLE_SAMPLES, SAMPLE_SECONDS = 0.1, 3, 1.0
SET_UP_SECONDS_MAX = 1800
METRICS_SECONDS = 60

_began = time.monotonic()


def say(text: str) -> None:
    print(f"[{time.monotonic() - _began:4.0f} s] {text}", file=sys.stderr, flush=True)


@dataclass(frozen=True)
class Setup:
    nodes: int
    pods: int  # on each node; 0 for no workloads
    command: str = COMMAND  # the masters' `knarr`
    on_etcd: bool = False
    has_history: bool = True

    @property
    def is_copied(self) -> bool:
        """Whether the workloads are copied in the store, instead of being created through the API."""
        return self.pods > 0 and not self.on_etcd


@dataclass
class LoadedCluster:
    masters: list[Master]  # those that are not lost
    balancer: Balancer
    client: HttpClient  # an administrator's, by the balancer
    steps: StepRunner
    nodes: Fleet
    levels: Levels

    def connect(self, timeout: float = 5) -> Connection:
        return Connection("127.0.0.1", self.balancer.port, self.masters[0].data_dir / "pki", timeout=timeout)

    def nodes_at(self, master: Master) -> int:
        """The nodes that get their pods and Services from this master, as far as they know."""
        return self.nodes.nodes_by_server[f"{master.address}:{master.port}"]

    async def leader(self) -> Master:
        async for _ in Polls(60, 0.2):
            for master in self.masters:
                with suppress(OSError):
                    if (await asyncio.to_thread(master.status))["standing"]["leads"]:
                        return master
        raise Unavailable("no master leads")


async def wait_until(what: str, is_done: Callable[[], bool], seconds: float, interval: float = 0.2) -> bool:
    """Returns False if the time is over first."""
    async for _ in Polls(seconds, interval):
        if is_done():
            say(f"reached: {what}")
            return True
    say(f"NOT reached within {seconds:g} s: {what}")
    return False


async def wait_for_controllers(masters: Sequence[Master], seconds: float) -> None:
    """Wait until the controllers have read all objects, and have no work left."""

    def used() -> list[float] | None:
        with suppress(OSError, LookupError, TypeError):  # One is being restarted.
            return [master.cpu_seconds("controllers") for master in masters]
        return None

    before, idle = used(), 0

    def is_idle() -> bool:
        nonlocal before, idle
        now = used()
        is_quiet = (
            now and before and all(0 <= b - a < IDLE_CORES * SAMPLE_SECONDS for a, b in zip(before, now, strict=True))
        )
        before, idle = now, idle + 1 if is_quiet else 0
        return idle > IDLE_SAMPLES

    await wait_until("the controllers are idle", is_idle, seconds, SAMPLE_SECONDS)


@asynccontextmanager
async def loaded_cluster(directory: Path, setup: Setup) -> AsyncIterator[LoadedCluster]:
    """Needs the network namespace of bench/harness/isolation.py. Raises Unavailable."""
    if setup.nodes % bulk.CELL_NODES or setup.nodes < 2 * bulk.CELL_NODES:
        raise Unavailable(f"the number of nodes must be a multiple of {bulk.CELL_NODES}, and at least twice that")
    masters_core, harness_core = hosts.two_cores()
    os.sched_setaffinity(0, {masters_core, harness_core})
    PORT_RANGE.write_text(SOURCE_PORTS)
    async with AsyncExitStack() as stack:
        masters = stack.enter_context(hosts.three_hosts(directory, setup.command))
        flags = [*FLAGS, *MASTER_FLAGS, *(() if setup.has_history else ("--disable", "history"))]
        if setup.on_etcd:
            members = [(each.address, each.wrapper) for each in masters]
            flags += stack.enter_context(etcd(directory / "etcd", members, ETCD_FLAGS)).flags
        await _start_masters(masters, flags, setup)
        balancer = Balancer(masters)
        connection = load_kubeconfig(masters[0].data_dir / "admin.conf").with_servers(
            f"https://127.0.0.1:{balancer.port}"
        )
        client = await stack.enter_async_context(HttpClient(connection))
        kept = KeptRun(RUN, partial(_sign, masters[0]), is_resuming=setup.is_copied)
        steps, nodes = await stack.enter_async_context(kept_run(_scenario(setup), connection, say, kept))
        if setup.is_copied:
            steps.workloads.layout = workloads.plan_layout(steps.namespaces, setup.nodes, setup.pods)
            hosts.send((each.pid("controllers") for each in masters), signal.SIGKILL)  # see _start_masters
        elif setup.pods:
            await steps.run_step(Fill(count=setup.pods, rate=FILL_RATE))
        await wait_for_controllers(masters, SET_UP_SECONDS_MAX)
        say(f"writes in the set-up: {_count_writes(masters)}")  # With copies, few are of workloads.
        hosts.pin(processes.with_children([os.getpid()]), harness_core)
        hosts.pin((pid for master in masters for pid in master.pids()), masters_core)
        yield LoadedCluster(list(masters), balancer, client, steps, nodes, Levels(steps.recorder))


def _count_writes(masters: Sequence[Master]) -> dict[str, int]:
    """The write requests for each resource since the masters started."""
    counts: Counter[str] = Counter()
    for master in masters:
        with master.connect(METRICS_SECONDS) as connection:
            metrics = connection.request("GET", "/metrics")[1].decode()
        for labels, number in re.findall(r"^apiserver_request_total{(.*)} (\S+)", metrics, re.MULTILINE):
            found = dict(re.findall(r'(\w+)="([^"]*)"', labels))
            if found["verb"] in ("POST", "PUT", "PATCH", "APPLY", "DELETE"):
                counts[found["resource"]] += int(float(number))
    return dict(counts.most_common())


def _scenario(setup: Setup) -> Scenario:
    """The last release's agents follow the interval that its masters announce, but nodes without a feed do not ask."""
    interval = node_leases.announced_interval(
        setup.nodes, node_leases.FEATURE_LEVEL, None, node_leases.USUAL_GRACE_SECONDS
    )
    scenario = load_scenario("workloads", {"nodes": setup.nodes})
    return replace(scenario, namespace=bulk.NAMESPACE, renewal=None if setup.command == COMMAND else interval)


async def _sign(master: Master, users: Sequence[User], key: EllipticCurvePrivateKey) -> dict[User, bytes]:
    """Sign with the CA's key, which is faster than signing requests, and needs no controllers."""
    authority = ensure_authority(master.data_dir / "pki")

    def certificate(user: User) -> x509.Certificate:
        return sign(CertificateSpec("", user.name, user.group), key.public_key(), *authority)

    return {user: certificate(user).public_bytes(PEM) for user in users}


async def _start_masters(masters: Sequence[Master], flags: Sequence[str], setup: Setup) -> None:
    """With copies, the controllers are left frozen, because all nodes are silent until the harness has started them."""
    first, *others = masters
    told = json.loads(first.begin("init", *flags, "-o", "json"))
    if setup.is_copied:
        await _fill_cell(first, setup)
        first.knarr("down")
        bulk.multiply(first.data_dir / "store", setup.nodes // bulk.CELL_NODES)
        say("copied the first nodes and their workloads")
        first.knarr("up", "--detach", "--config=/dev/null")
        os.kill(first.pid("controllers"), signal.SIGSTOP)
        await _create_secrets(first, setup)
    join = "join", "--server", told["server"], "--ca-hash", told["ca_hash"], "--token", told["master_token"], "--master"
    for master in others:
        say(f"{master.name} joins")
        master.begin(*join, *MASTER_FLAGS)
        if setup.is_copied:
            os.kill(master.pid("controllers"), signal.SIGSTOP)


async def _fill_cell(master: Master, setup: Setup) -> None:
    scenario = replace(_scenario(setup), nodes=bulk.CELL_NODES, namespaces=1, namespace=bulk.FIRST_NAMESPACE)
    connection = load_kubeconfig(master.data_dir / "admin.conf").with_servers(f"https://{master.address}:{master.port}")
    async with kept_run(scenario, connection, say, KeptRun(RUN, partial(_sign, master))) as (steps, _):
        await steps.run_step(Fill(count=setup.pods, rate=FILL_RATE))
        await wait_for_controllers([master], SET_UP_SECONDS_MAX)


async def _create_secrets(master: Master, setup: Setup) -> None:
    namespaces = [f"{bulk.NAMESPACE}-{number}" for number in range(setup.nodes // bulk.CELL_NODES)]
    connection = load_kubeconfig(master.data_dir / "admin.conf").with_servers(f"https://{master.address}:{master.port}")
    async with HttpClient(connection) as client:

        async def create(deployment: workloads.Deployment) -> None:
            with suppress(AlreadyExists):
                await client.create(SECRETS, dict(workloads.objects_of(deployment))[SECRETS], deployment.namespace)

        deployments = workloads.plan_layout(namespaces, setup.nodes, setup.pods).deployments
        for batch in batched(deployments, CONCURRENT_SECRETS, strict=False):
            await asyncio.gather(*map(create, batch))
