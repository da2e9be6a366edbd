"""What three masters use while their nodes do only their regular work, and what the change of an endpoint adds."""

import asyncio
import os
import re
import time
from ipaddress import IPv4Address
from itertools import count
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from knarr.client.resources import ENDPOINT_SLICES, SERVICES
from knarr.kits.objects import resource_version_of
from knarr.kits.polling import Polls

from bench.harness.isolation import BRIDGE
from bench.harness.results import Unavailable
from bench.scale.cluster import LoadedCluster
from bench.scale.hosts import LINK
from bench.scale.runs import Row
from tests.support import processes

MIB = 1 << 20
ROLES = "server", "controllers"
QUIET_SECONDS = 20
PACKET_HEADER_BYTES = 66  # of Ethernet, IPv4, and TCP with timestamps
SLICE_ENDPOINTS = 100  # a full EndpointSlice
ENDPOINT_CHANGES = 5
ARRIVAL_SECONDS_MAX = 120


class Traffic(NamedTuple):
    received_bytes: int
    received_packets: int
    sent_bytes: int


def _traffic(pid: int, link: str) -> Traffic:
    """Of a link in the network namespace of a process. Source: proc_pid_net(5)."""
    lines = (line.partition(":") for line in Path(f"/proc/{pid}/net/dev").read_text().splitlines())
    fields = next(numbers.split() for name, _, numbers in lines if name.strip() == link)
    return Traffic(int(fields[0]), int(fields[1]), int(fields[8]))


def _bytes_to_nodes() -> int:
    """The TCP payload that the harness has received."""
    traffic = _traffic(os.getpid(), BRIDGE)
    return traffic.received_bytes - PACKET_HEADER_BYTES * traffic.received_packets


def _all_bytes(cluster: LoadedCluster) -> int:
    links = (os.getpid(), BRIDGE), *((master.holder, LINK) for master in cluster.masters)
    return sum(_traffic(*each).sent_bytes for each in links)


def cpu_seconds(cluster: LoadedCluster, *roles: str) -> float:
    return sum(master.cpu_seconds(*roles) for master in cluster.masters)


async def cores(cluster: LoadedCluster, seconds: float, *roles: str) -> float:
    """What these processes of all masters use during the next seconds."""
    before, began = cpu_seconds(cluster, *roles), time.monotonic()
    await asyncio.sleep(seconds)
    return (cpu_seconds(cluster, *roles) - before) / (time.monotonic() - began)


async def _stored_bytes(cluster: LoadedCluster) -> float | None:
    """The size of all objects; None on etcd. The store's files would not tell: its log grows and is cut in turns."""
    metrics = await cluster.client.request("GET", "/metrics")
    found = re.search(rb'^knarr_store_live_bytes{space="cluster"} (\S+)', metrics, re.MULTILINE)
    return float(found[1]) if found else None


class ChangingService:
    """A Service with one full EndpointSlice, which no controller manages."""

    NAME, NAMESPACE = "changing", "default"

    def __init__(self, cluster: LoadedCluster) -> None:
        self._cluster = cluster
        self._addresses = (str(IPv4Address("240.255.0.0") + number) for number in count(1))

    def _endpoint(self) -> dict[str, object]:
        uid = str(uuid4())
        return {
            "addresses": [next(self._addresses)],
            "conditions": {"ready": True, "serving": True, "terminating": False},
            "nodeName": f"{self._cluster.nodes.prefix}1",
            "targetRef": {"kind": "Pod", "namespace": self.NAMESPACE, "name": f"{self.NAME}-{uid[:16]}", "uid": uid},
        }

    async def create(self) -> None:
        client = self._cluster.client
        service = {"metadata": {"name": self.NAME}, "spec": {"ports": [{"port": 80}]}}
        await client.create(SERVICES, service, self.NAMESPACE)
        endpoint_slice = {
            "metadata": {"name": self.NAME, "labels": {"kubernetes.io/service-name": self.NAME}},
            "addressType": "IPv4",
            "ports": [{"name": "", "port": 80}],
            "endpoints": [self._endpoint() for _ in range(SLICE_ENDPOINTS)],
        }
        await self.wait_for(resource_version_of(await client.create(ENDPOINT_SLICES, endpoint_slice, self.NAMESPACE)))

    async def replace_endpoint(self) -> int:
        """Returns the revision of the change."""
        patch = [{"op": "replace", "path": "/endpoints/0", "value": self._endpoint()}]
        changed = await self._cluster.client.patch(ENDPOINT_SLICES, self.NAME, patch, self.NAMESPACE, type="json")
        return resource_version_of(changed)

    async def wait_for(self, revision: int) -> None:
        nodes = self._cluster.nodes
        async for _ in Polls(ARRIVAL_SECONDS_MAX, 0.2):
            if nodes.service_revisions[1] >= revision:
                return
        raise Unavailable(f"a changed endpoint has not reached the nodes within {ARRIVAL_SECONDS_MAX} s")


async def measure(cluster: LoadedCluster) -> list[Row]:
    """CPU and memory are those of servers and controllers; etcd's processes are not counted."""
    leader, nodes = await cluster.leader(), cluster.nodes.count
    used = {master: master.cpu_seconds(*ROLES) for master in cluster.masters}
    sent, to_nodes, began = _all_bytes(cluster), _bytes_to_nodes(), time.monotonic()
    await asyncio.sleep(QUIET_SECONDS)
    seconds = time.monotonic() - began
    by_master = {master: (master.cpu_seconds(*ROLES) - before) / seconds for master, before in used.items()}
    megabits = (_all_bytes(cluster) - sent) * 8 / 1e6 / seconds
    quiet = _Rates(sum(by_master.values()), (_bytes_to_nodes() - to_nodes) / seconds)
    memory = max(processes.resident_bytes(map(master.pid, ROLES)) for master in cluster.masters)
    stored = await _stored_bytes(cluster)
    return [
        ("quiet: CPU of the leader", "cores", by_master.pop(leader)),
        ("quiet: CPU of the busier follower", "cores", max(by_master.values())),
        ("quiet: CPU of all masters, for each node", "us/s", quiet.cores * 1e6 / nodes),
        ("quiet: memory of the largest master", "MiB", memory / MIB),
        *([("quiet: stored objects", "MiB", stored / MIB)] if stored else []),
        ("quiet: network traffic of all masters", "Mbit/s", megabits),
        *await _measure_endpoint(cluster, quiet),
    ]


class _Rates(NamedTuple):
    cores: float
    bytes_to_nodes: float  # a second


async def _measure_endpoint(cluster: LoadedCluster, quiet: _Rates) -> list[Row]:
    service = ChangingService(cluster)
    await service.create()
    await asyncio.sleep(1)  # for the last hundredth of the nodes, as below
    used, received, began = cpu_seconds(cluster, *ROLES), _bytes_to_nodes(), time.monotonic()
    for _ in range(ENDPOINT_CHANGES):
        await service.wait_for(await service.replace_endpoint())
    await asyncio.sleep(1)
    seconds, deliveries = time.monotonic() - began, ENDPOINT_CHANGES * cluster.nodes.count
    extra_bytes = _bytes_to_nodes() - received - quiet.bytes_to_nodes * seconds
    extra_seconds = cpu_seconds(cluster, *ROLES) - used - quiet.cores * seconds
    return [
        ("one endpoint changes: sent to each node", "bytes", extra_bytes / deliveries),
        ("one endpoint changes: CPU of the masters, for each node", "us", extra_seconds * 1e6 / deliveries),
    ]
