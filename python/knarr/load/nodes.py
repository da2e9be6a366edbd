"""Hollow nodes. A pod on a hollow node becomes Ready, terminates if its annotations say so, and disappears when it is
deleted.

The core's threads do all of the work (rust/knarr-hollow), for tens of thousands of nodes in one process. In
contrast, `knarr agent --runtime hollow` is the real agent without containers, and needs a process per node.
"""

import json
from collections.abc import AsyncIterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Any, Final, NamedTuple

from knarr import _core
from knarr.agent.node.features import DECLARED_FEATURES
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.kits import clock
from knarr.kits.text.timestamps import format_time
from knarr.load.agents import AgentOptions, host_and_port, with_agent_status
from knarr.load.devices import Devices, publish_devices
from knarr.sdk.kinds import Kinds
from knarr.sdk.objects import InputError
from knarr.values import merged

WATCHES: Final = 18
"""The watches of a kubelet and a kube-proxy together, including the one for the node's pods."""

_OWN_NAME_SELECTOR: Final = "fieldSelector=metadata.name%3D{name}"
_KUBELET_WATCHES: Final = (
    ("services", ""),
    ("endpointslices", ""),
    ("nodes", _OWN_NAME_SELECTOR),
    ("services", ""),  # repeated, because kubelet and kube-proxy each open their own watch
    ("nodes", _OWN_NAME_SELECTOR),
    ("csidrivers", ""),
    ("runtimeclasses", ""),
    ("servicecidrs", ""),
)
"""Watches in addition to the one for a node's pods. Only those for single ConfigMaps are missing: a kubelet opens one
for each ConfigMap that a pod names."""

_PLATFORM: Final = {
    f"{domain}kubernetes.io/{key}": value
    for domain in ("", "beta.")
    for key, value in (("os", "linux"), ("arch", "amd64"))
}
"""The labels that charts select nodes by."""


class Addresses(NamedTuple):
    """The IPv4 addresses that hollow nodes report, as numbers."""

    pods: tuple[int, int]  # the half-open range of pod addresses
    node_base: int  # a node's address is this value plus the node's number

    @staticmethod
    def within(block: IPv4Network) -> Addresses:
        """Split a block: a sixteenth for nodes, the rest for pods. A /8 holds a million nodes and 15 million pods."""
        first = int(block.network_address)
        return Addresses((first + block.num_addresses // 16, first + block.num_addresses), first)


_TEST_ADDRESSES: Final = Addresses(
    (int(IPv4Address("10.244.0.2")), int(IPv4Address("11.0.0.0"))), int(IPv4Address("198.18.0.0"))
)
"""For a cluster without real pods."""


class HollowNodes:
    """A set of simulated nodes. They connect to the server of `client`, and unless they are agents, as its user."""

    def __init__(
        self,
        client: HttpClient,
        *,
        prefix: str = "node-",  # node names are this prefix and a number
        pod_start: float = 0.0,  # seconds from a pod's binding until it is Ready
        # Seconds between two renewals of a Lease. None means 10. With `agent`, None means the interval that the masters
        # announce.
        renewal: float | None = None,
        watches: int = 1,  # per node, including the watch of its pods
        connections: int = 8,  # so many nodes have connections of their own; further nodes share
        labels: Mapping[str, str] | None = None,  # for all objects that the nodes create
        agent: AgentOptions | None = None,  # do all that an agent does; `watches` has no effect then
        addresses: Addresses = _TEST_ADDRESSES,
        own_pods: tuple[str, Sequence[str]] | None = None,  # (run, namespaces): start only this load test's pods
    ) -> None:
        self._addresses = addresses
        self._own_pods = own_pods
        self._agent = agent
        self.prefix = prefix
        self.count = 0
        self._client = client
        self._renewal = renewal
        self._pod_start = pod_start
        self._watches = watches
        self._connections = connections
        self._labels = dict(labels or {})
        self._core: _core.HollowNodes | None = None

    async def start(self) -> None:
        name, agent = f"{self.prefix}$N", None
        if self._agent is not None:
            paths, proxy_paths = self._agent.watches(name)
            masters = [*map(host_and_port, self._client.connection.servers)] if self._agent.has_feed else None
            agent = masters, proxy_paths, self._agent.group_size, self._agent.is_resuming
        else:
            paths = [path async for path in self._watch_paths()] if self._watches > 1 else []
        self._core = _core.HollowNodes(
            self._client.transport,
            name=name,
            labels=json.dumps(self._labels),
            watches=paths,
            connections=self._connections,
            agent=agent,
            pod_addresses=self._addresses.pods,
            node_address_base=self._addresses.node_base,
            own_pods=self._own_pods,
            renewal=self._renewal,
            pod_start=self._pod_start,
        )
        if clock.offset_seconds():
            self._core.advance(clock.offset_seconds())

    async def _watch_paths(self) -> AsyncIterator[str]:
        """The paths that a node watches besides its pods. Kinds that are not served are replaced by ConfigMaps."""
        kinds, left = Kinds(self._client, ""), self._watches - 1
        for word, selector in _KUBELET_WATCHES[:left]:
            try:
                path = (await kinds.find(word)).resource.path()
            except InputError, ApiError:
                continue
            left -= 1
            yield f"{path}?{selector.format(name=f'{self.prefix}$N')}" if selector else path
        for number in range(left):
            yield f"/api/v1/namespaces/default/configmaps?fieldSelector=metadata.name%3D{self.prefix}{number}"

    def stop(self) -> None:
        """Stop responding. The nodes' objects remain."""
        if self._core is not None:
            self._core.stop()

    @property
    def started(self) -> bool:
        return self._core is not None

    @property
    def running(self) -> _core.HollowNodes:
        """The core's running nodes. Raises RuntimeError before start()."""
        if self._core is None:
            raise RuntimeError("hollow nodes can be used only between start() and stop()")
        return self._core

    async def add(
        self, count: int, node: Mapping[str, Any] | None = None, *, devices: Devices | None = None
    ) -> list[str]:
        """Register more nodes and return their names. Raises ApiError.

        node: overrides for the default Node. In its strings, `$N` stands for the node's number.
        """
        first = self.count + 1
        self.count += count
        names = [f"{self.prefix}{number}" for number in range(first, first + count)]
        await publish_devices(self._client, names, devices or {}, self._labels)
        default = _default_node(f"{self.prefix}$N", self._labels)
        template = merged(with_agent_status(default) if self._agent else default, node or {})
        template["status"].setdefault("allocatable", template["status"]["capacity"])
        is_first_add = not self.running.registered
        certified = self._agent.transports(self._client.connection) if self._agent and is_first_add else []
        await self._client.wire.do(self.running.add, json.dumps(template), first, count, certified)
        return names

    async def advance(self, seconds: float) -> None:
        """Advance the nodes' clock, which also starts and ends pods, and renew every Lease."""
        self.running.advance(seconds)
        await self._client.wire.do(self.running.renew)


def _default_node(name: str, labels: Mapping[str, str]) -> Object:
    now = format_time(clock.now())
    ready = {"status": "True", "reason": "KubeletReady", "message": "this node runs no containers"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {"kubernetes.io/hostname": name, **_PLATFORM, **labels},
            "annotations": {"knarr.dev/volumes": "/nowhere"},  # so that claims are bound
        },
        "spec": {},
        "status": {
            "capacity": {"cpu": "8", "memory": "32Gi", "ephemeral-storage": "100Gi", "pods": "110"},
            "addresses": [{"type": "Hostname", "address": name}],
            "conditions": [{"type": "Ready", "lastTransitionTime": now, "lastHeartbeatTime": now} | ready],
            "declaredFeatures": list(DECLARED_FEATURES),
            "nodeInfo": {"containerRuntimeVersion": "hollow://1"},  # makes the node's metrics come from annotations
        },
    }
