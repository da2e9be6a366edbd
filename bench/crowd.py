"""What one real agent costs in a large cluster, beside kube-proxy in nftables mode.

The other nodes, their pods and the Services are only objects in the API: for each Node, five pods and half a Service of
ten endpoints. kube-proxy has a network namespace of its own and the same API server. CPU time includes the programs
that each side starts.

`measure_families` has only the agent: with IPv4 alone, and then with an IPv6 address beside each IPv4 address.
"""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import chain
from pathlib import Path
from typing import Any

from knarr import Client
from knarr.conventions import ipv6
from knarr.kits.system import netns
from knarr.network.family import FAMILIES, IPV4, Family
from knarr.network.linux import netlink, nft_monitor

from bench.harness.isolation import isolated
from bench.harness.results import KNARR, KUBERNETES, Figure, Unavailable
from tests.support.processes import cpu_seconds_with_children, resident_bytes
from tests.support.programs import program
from tests.support.sides import NODE, Knarr

NODES = 10_000
PODS_CIDR = "100.64.0.0/10"
FLAGS = ("--cluster-cidr", PODS_CIDR, "--node-cidr-mask-size", "26", "--node-monitor-grace-period", "86400")
IPV6_RANGES = {"--cluster-cidr": f"{PODS_CIDR},fd00:64::/48", "--service-cidr": "10.96.0.0/16,fd00:96::/112"}
IPV6_PODS, IPV6_NODES = IPv6Address("fd00:64:0:ffff::"), IPv6Address("2001:db8:1::")
FIRST_NODE, FIRST_POD, FIRST_MARKER = (IPv4Address(text) for text in ("10.210.0.1", "100.65.0.1", "198.18.0.1"))
ENDPOINTS, RATE, WRITERS = 10, 20, 32
NAMESPACES = ("default", "kube-public")  # With both families, the Services would exceed the limit of one.
PHASE_SECONDS = 15
SETTLE_SECONDS_MAX, QUIET_SHARE = 600, 0.1

Step = Callable[[int], Awaitable[object]]


def measure(directory: Path) -> list[Figure]:
    program("kube-proxy")  # while there is a network to install it from
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    with Knarr(directory / "knarr", FLAGS).running(node=True) as side, ExitStack() as stack:
        pids = {KNARR: side.node()[0], KUBERNETES: stack.enter_context(kube_proxy(side.kubeconfig, directory))}
        arrivals = {name: stack.enter_context(Arrivals(pid)) for name, pid in pids.items()}
        return asyncio.run(run(side.kubeconfig, NODES, pids, arrivals))


def measure_families(directory: Path) -> list[Figure]:
    runs = []
    for name, measure_one in (("ipv4", measure_ipv4_here), ("both", measure_both_here)):
        (directory / name).mkdir(exist_ok=True)
        runs.append(isolated(measure_one, directory / name))
    pairs = zip(*runs, strict=True)
    return [Figure(a.label, a.unit, {"IPv4": a.values[KNARR], "both families": b.values[KNARR]}) for a, b in pairs]


def measure_ipv4_here(directory: Path) -> list[Figure]:
    return measure_agent(directory, FLAGS, (IPV4,))


def measure_both_here(directory: Path) -> list[Figure]:
    subprocess.run(["ip", "address", "add", "2001:db8::77/64", "dev", "bench0", "nodad"], check=True)
    return measure_agent(directory, [*FLAGS[2:], *chain.from_iterable(IPV6_RANGES.items())], FAMILIES)


def measure_agent(
    directory: Path, flags: Sequence[str], families: Sequence[Family], nodes: int = NODES
) -> list[Figure]:
    with Knarr(directory / "knarr", flags).running(node=True) as side, Arrivals(side.node()[0]) as arrivals:
        return asyncio.run(run(side.kubeconfig, nodes, {KNARR: side.node()[0]}, {KNARR: arrivals}, families))


def in_family(address: IPv4Address, family: Family, prefix: IPv6Address = IPV6_PODS) -> IPv4Address | IPv6Address:
    return address if family is IPV4 else prefix + (int(address) ^ 0xFFFFFFFF)  # Its bytes must not match IPv4's.


@contextmanager
def kube_proxy(kubeconfig: Path, directory: Path) -> Iterator[int]:
    """Yields its pid."""
    command = [
        program("kube-proxy"), f"--kubeconfig={kubeconfig}", "--proxy-mode=nftables", f"--hostname-override={NODE}",
        f"--cluster-cidr={PODS_CIDR}", "--conntrack-max-per-core=0",
    ]  # fmt: skip
    with open(netns.OWN) as outer, netns.inside_new_namespace(), (directory / "kube-proxy.log").open("w") as log:
        link = f"ip link add eth0 up type veth peer name peer0 netns /proc/{os.getpid()}/fd/{outer.fileno()}"
        subprocess.run(["sh", "-ec", f"{link}; ip address add 192.0.2.78/24 dev eth0"], check=True)
        process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
    try:
        subprocess.run(["ip", "link", "set", "peer0", "master", "bench0", "up"], check=True)
        yield process.pid
    finally:
        os.killpg(process.pid, signal.SIGKILL)  # its nft too
        process.wait()


class Arrivals:
    """When addresses first appear in the nftables of a process's network namespace, by the kernel's announcements."""

    def __init__(self, pid: int) -> None:
        self.sent: dict[bytes, float] = {}
        self.seconds: list[float] = []
        self._open = True
        with open(f"/proc/{pid}/ns/net") as namespace, netns.inside_namespace(namespace.fileno()):
            self._socket = netlink.connect()
        netlink.subscribe(self._socket, nft_monitor.GROUP, 256 << 20)
        self._socket.settimeout(0.5)
        self._thread = threading.Thread(target=self._read)

    def __enter__(self) -> Arrivals:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._open = False
        self._thread.join()
        self._socket.close()

    def _read(self) -> None:
        while self._open:
            try:
                data = self._socket.recv(netlink.RECEIVE_BYTES)
            except OSError:  # nothing came, or too much while a whole table was loaded
                continue
            for address in [address for address in list(self.sent) if address in data]:
                self.seconds.append(time.monotonic() - self.sent.pop(address))

    async def take_p99_ms(self, side: str) -> float:
        """Waits for all addresses. Raises Unavailable if one does not arrive."""
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while missing := list(self.sent):
            if time.monotonic() > deadline:
                raise Unavailable(f"{side}: {ip_address(missing[0])} has not reached the kernel")
            await asyncio.sleep(1)
        seconds, self.seconds = sorted(self.seconds), []
        return seconds[int(len(seconds) * 0.99)] * 1000


def manifest(kind: str, name: str, labels: Mapping[str, str] | None = None, **content: Any) -> dict[str, Any]:
    group = {"EndpointSlice": "discovery.k8s.io/", "NetworkPolicy": "networking.k8s.io/"}.get(kind, "")
    return {"apiVersion": f"{group}v1", "kind": kind, "metadata": {"name": name, "labels": labels or {}}, **content}


class Crowd:
    """Creates and changes the objects, by number."""

    def __init__(
        self, client: Client, nodes: int, arrivals: Mapping[str, Arrivals], families: Sequence[Family]
    ) -> None:
        self._client, self._nodes, self._arrivals = client, nodes, arrivals
        self._families = families
        self._markers = 0

    async def add_node(self, number: int) -> None:
        own = [in_family(FIRST_NODE + number, family, IPV6_NODES) for family in self._families]
        addresses = [{"type": "InternalIP", "address": str(each)} for each in own]
        status = {"nodeInfo": {"containerRuntimeVersion": "containerd://2"}, "addresses": addresses}
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        node = manifest("Node", f"n{number}", status=status | ready)
        node["metadata"]["annotations"] = {ipv6.SUPPORT: ipv6.READY}
        await self._client.create(node)

    async def report_status(self, number: int) -> None:
        status = {"images": [{"names": [f"image-{number}-{each}"], "sizeBytes": 1} for each in range(50)]}
        await self._client.patch(f"node/n{number % self._nodes}", {"status": status}, subresource="status")

    def _endpoints(self, number: int, family: Family) -> list[dict[str, Any]]:
        first = FIRST_POD + number * ENDPOINTS
        return [{"addresses": [str(in_family(first + each, family))]} for each in range(ENDPOINTS)]

    async def add_service(self, number: int) -> None:
        name, ports = f"s{number}", [{"name": "", "port": 80}]
        spec, namespace = {"ports": ports, "ipFamilyPolicy": "PreferDualStack"}, NAMESPACES[number % 2]
        await self._client.create(manifest("Service", name, spec=spec), namespace=namespace)
        labels = {"kubernetes.io/service-name": name}
        for family in self._families:
            content = {"addressType": family.name, "ports": ports, "endpoints": self._endpoints(number, family)}
            made = manifest("EndpointSlice", f"{name}-{family.version}", labels, **content)
            await self._client.create(made, namespace=namespace)

    async def _change_endpoints(self, number: int, kept: int) -> None:
        number, marker = number % (self._nodes // 2), FIRST_MARKER + self._markers
        self._markers += 1
        for family in self._families:
            address = in_family(marker, family)
            for arrivals in self._arrivals.values():
                arrivals.sent[address.packed] = time.monotonic()
            endpoints = [*self._endpoints(number, family)[:kept], {"addresses": [str(address)]}]
            name = f"endpointslice/s{number}-{family.version}"
            await self._client.patch(name, {"endpoints": endpoints}, namespace=NAMESPACES[number % 2])

    async def replace_endpoint(self, number: int) -> None:
        await self._change_endpoints(number, ENDPOINTS - 1)

    async def add_endpoint(self, number: int) -> None:
        await self._change_endpoints(number, ENDPOINTS)

    async def add_pod(self, number: int, node: str = "") -> None:
        spec = {"nodeName": node or f"n{number % self._nodes}", "containers": [{"name": "c", "image": "x"}]}
        await self._client.create(manifest("Pod", f"p{number}", {"app": f"a{number % 100}"}, spec=spec))
        addresses = [{"ip": str(in_family(FIRST_POD + number, family))} for family in self._families]
        status = {"phase": "Running", "podIPs": addresses}
        await self._client.patch(f"pod/p{number}", {"status": status}, subresource="status")

    async def add_policy(self) -> None:
        """It applies to a real pod on the measured node, and lets in a hundredth of the other pods."""
        container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sleep", "86400"]}
        spec = {"nodeName": NODE, "containers": [container], "terminationGracePeriodSeconds": 0}
        own, peers = {"app": "guarded"}, [{"podSelector": {"matchLabels": {"app": "a2"}}}]
        policy = {"podSelector": {"matchLabels": own}, "ingress": [{"from": peers}]}
        await self._client.create(manifest("NetworkPolicy", "one", spec=policy))
        await self._client.create(manifest("Pod", "guarded", own, spec=spec))
        await self._client.wait("pod/guarded", "condition=Ready", timeout=SETTLE_SECONDS_MAX)


async def settle(pids: Mapping[str, int]) -> None:
    """Wait until both sides have caught up. Raises Unavailable if one stays busy."""
    for _ in range(SETTLE_SECONDS_MAX // 3):
        before = {pid: cpu_seconds_with_children(pid) for pid in pids.values()}
        await asyncio.sleep(3)
        if all(cpu_seconds_with_children(pid) - then < 3 * QUIET_SHARE for pid, then in before.items()):
            return
    raise Unavailable(f"{' or '.join(pids)} is still busy after {SETTLE_SECONDS_MAX} s")


async def fill(step: Step, count: int, pids: Mapping[str, int]) -> None:
    numbers = iter(range(count))

    async def write() -> None:
        for number in numbers:
            await step(number)

    await asyncio.gather(*(write() for _ in range(WRITERS)))
    await settle(pids)


async def phase(label: str, pids: Mapping[str, int], step: Step | None = None, rate: int = 1) -> Figure:
    """Each side's share of a core while `step` is called at this rate."""
    before, began = {name: cpu_seconds_with_children(pid) for name, pid in pids.items()}, time.monotonic()
    for number in range(PHASE_SECONDS * rate):
        if step is not None:
            await step(number)
        await asyncio.sleep(began + (number + 1) / rate - time.monotonic())
    seconds = time.monotonic() - began
    shares = {name: 100 * (cpu_seconds_with_children(pid) - before[name]) / seconds for name, pid in pids.items()}
    print(f"measured: {label}: {shares}", file=sys.stderr, flush=True)
    return Figure(label, "% of a core", shares)


async def run(
    kubeconfig: Path,
    nodes: int,
    pids: Mapping[str, int],
    arrivals: Mapping[str, Arrivals],
    families: Sequence[Family] = (IPV4,),
) -> list[Figure]:
    agent, services, pods = {KNARR: pids[KNARR]}, nodes // 2, nodes * 5
    async with Client(kubeconfig) as client:
        crowd = Crowd(client, nodes, arrivals, families)
        await fill(crowd.add_node, nodes, pids)
        figures = [
            await phase(f"{nodes:,} Nodes, and one joins each second", agent, lambda n: crowd.add_node(nodes + n)),
            await phase(f"{RATE} Nodes report their status each second", agent, crowd.report_status, RATE),
        ]
        await fill(crowd.add_service, services, pids)
        figures.append(await phase(f"also {services:,} Services, idle", pids))
        for verb, step in (("replaced", crowd.replace_endpoint), ("added", crowd.add_endpoint)):
            figures.append(await phase(f"{RATE} endpoints are {verb} each second", pids, step, RATE))
            delays = {name: await each.take_p99_ms(name) for name, each in arrivals.items()}
            await settle(pids)
            figures.append(Figure(f"from the request until it is {verb} in the kernel, 99th percentile", "ms", delays))
        await fill(crowd.add_pod, pods, agent)
        await crowd.add_policy()
        await settle(agent)
        label = f"also {pods:,} pods and a NetworkPolicy, {RATE} new pods each second"
        figures.append(await phase(label, agent, lambda number: crowd.add_pod(pods + number), RATE))
    memory = {name: resident_bytes([pid], "Rss") / (1 << 20) for name, pid in pids.items()}
    return [*figures, Figure("memory at the end", "MiB", memory)]
