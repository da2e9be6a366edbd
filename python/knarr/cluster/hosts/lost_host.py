"""What the cluster knows of a host that may be lost: when it was last alive, and whether it still answers.

A removal deletes the Node and its Lease. So it first copies the `LostHost` into an annotation of the host's volumes.
"""

import asyncio
import json
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, Literal, NamedTuple
from urllib.parse import urlsplit

from knarr.apiserver.usage import agent_address
from knarr.client.protocol import Client, Object
from knarr.client.resources import LEASES, NODES, PODS
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.conventions import node_leases
from knarr.conventions.node_address import node_addresses
from knarr.conventions.node_faults import is_reporting
from knarr.kits.objects import annotations_of, at, has_ended, name_of, namespaced_name
from knarr.kits.polling import Polls
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.volumes.master import objects

CONNECT_SECONDS_MAX: Final = 2.5  # Long enough for a retransmission: Linux repeats a lost SYN after one second.
PROBED_PODS_MAX: Final = 32
POLL_SECONDS: Final = 0.5
_SWITCH_OFF: Final = (
    "if it can be repaired, `knarr volume move CLAIM --to NODE` then keeps every write. Otherwise switch it off first"
)

Answer = Literal["accepted", "refused", "none"]


class LostHost(NamedTuple):
    name: str
    label: str  # the host name by which volumes refer to this host
    address: str = ""
    port: int = 0  # the port of the host's agent
    heartbeat: float = 0.0  # the Unix time of the host's last heartbeat, by its own clock; 0 if that is unknown
    interval: int = node_leases.USUAL_INTERVAL_SECONDS  # the seconds between the host's heartbeats

    @classmethod
    def of(cls, node: Object, lease: Object | None) -> LostHost:
        address, port = agent_address({"status": {}} | node)
        return cls(
            name_of(node), objects.host_name(node), address, port, _renewal_of(lease), node_leases.interval_of(lease)
        )

    @classmethod
    def recorded(cls, name: str, volumes: Iterable[Object]) -> LostHost:
        """Read a host's record from the annotations of its volumes. Use this when the host's Node is gone.

        name: the Node's name, or the host name by which volumes refer to the host.
        """
        for volume in volumes:
            with suppress(KeyError, ValueError, TypeError):
                host = cls(**json.loads(annotations_of(volume)[objects.LOST_HOST]))
                if name in (host.name, host.label) and host.label == objects.host_of(volume):
                    return host
        return cls(name, name)

    def text(self) -> str:
        return json.dumps(self._asdict())

    @property
    def dead_by(self) -> float:
        """The latest time at which the host's next heartbeat was due; 0 if that is unknown."""
        return self.heartbeat and self.heartbeat + node_leases.renewal_seconds_max(self.interval)


async def find(client: Client, name: str, volumes: Iterable[Object]) -> LostHost:
    """Read what is known of a host from its Node and Lease, or else from its volumes. Raises Refusal, ApiError."""
    node = await objects.find(client, NODES, name)
    lease = await objects.find(client, LEASES, name, node_leases.NAMESPACE)
    host = LostHost.of(node, lease) if node else LostHost.recorded(name, volumes)
    if lease is not None:  # The Lease outlives a deleted Node for a moment.
        host = host._replace(heartbeat=_renewal_of(lease), interval=node_leases.interval_of(lease))
    for other in (await client.list(NODES, label_selector=f"{objects.HOSTNAME}={host.label}"))["items"]:
        if name_of(other) != name:
            message = f"the volumes of the host name {host.label} belong to node {name_of(other)}"
            raise Refusal(message, "check the name with `knarr get nodes`")
    return host


class SilenceCheck:
    """Looks for signs of life. A host that is cut off from the cluster shows none, although its pods may run.
    server: a master's ADDRESS:PORT, or "". force: do not count a refused connection as a sign of life.
    The methods raise Refusal and ApiError."""

    def __init__(self, client: Client, host: LostHost, server: str, force: bool) -> None:
        self._client = client
        self._host = host
        self._server = urlsplit(f"//{server}")
        self._force = force
        self._began = time.monotonic()

    async def require_no_answer(self) -> None:
        """Refuse if the host still answers.

        A refused connection is an answer too. It shows that the kernel runs, so containers may run without their agent.
        """
        host = self._host
        nodes = (await self._client.list(NODES))["items"]
        is_reused = any(name_of(each) != host.name and host.address in node_addresses(each) for each in nodes)
        places = await self._pod_ports() if host.name in map(name_of, nodes) else {}
        if self._server.hostname and self._server.port and not is_reused:
            places = {"its server": (self._server.hostname, self._server.port)} | places
        if host.address and not is_reused:
            places = {"its agent": (host.address, host.port)} | places
        answers = dict(zip(places, await asyncio.gather(*(connect(*each) for each in places.values())), strict=True))
        await self._require_no_heartbeat()
        for who, (address, port) in places.items():
            if answers[who] == "accepted":
                raise Refusal(f"{host.name} is not lost: {who} answers at {address}, port {port}", _SWITCH_OFF)
        for who, (address, _) in places.items():
            if answers[who] == "refused" and not self._force:
                message = f"{host.name} is not lost: {address} ({who}) refuses a connection, so its pods may still run"
                hint = f"run `knarr status` on it; {_SWITCH_OFF}. Only if another machine answers there, add --force"
                raise Refusal(message, hint)

    async def await_missed_heartbeat(self, say: Say) -> None:
        """Wait until the host misses a heartbeat, without trusting any other host's clock.

        This detects a live host behind a firewall, which answers no connection but still sends heartbeats to the API.
        """
        node = await objects.find(self._client, NODES, self._host.name)
        seconds = self._began + node_leases.renewal_seconds_max(self._host.interval) - time.monotonic()
        if node is not None and is_reporting(node) and seconds > 0:
            say(f"waiting {seconds:.0f} s for a heartbeat of {self._host.name}")
            async for _ in Polls(seconds, POLL_SECONDS):
                await self._require_no_heartbeat()

    async def _require_no_heartbeat(self) -> None:
        lease = await objects.find(self._client, LEASES, self._host.name, node_leases.NAMESPACE)
        if lease is not None and _renewal_of(lease) != self._host.heartbeat:
            raise Refusal(f"{self._host.name} is not lost: it has just sent a heartbeat", _SWITCH_OFF)

    async def _pod_ports(self) -> dict[str, tuple[str, int]]:
        """The address and port to probe for each pod with a claim. The port need not be open."""
        pods = [pod for pod in await pods_on(self._client, self._host.name) if objects.claims_of(pod)]
        running = [pod for pod in pods if at(pod, "status", "podIP") and not has_ended(pod)]
        return {
            f"its pod {namespaced_name(pod)}": (pod["status"]["podIP"], _tcp_port(pod) or self._host.port)
            for pod in running[:PROBED_PODS_MAX]
        }


async def pods_on(client: Client, node: str) -> Sequence[Object]:
    return list((await client.list(PODS, field_selector=f"spec.nodeName={node}"))["items"])


async def connect(address: str, port: int) -> Answer:
    try:
        async with asyncio.timeout(CONNECT_SECONDS_MAX):
            _, writer = await asyncio.open_connection(address, port)
    except ConnectionRefusedError:
        return "refused"
    except OSError:  # This includes the timeout.
        return "none"
    writer.close()
    return "accepted"


def _renewal_of(lease: Object | None) -> float:
    return seconds_or_zero(at(lease, "spec", "renewTime"))


def _tcp_port(pod: Object) -> int:
    ports = (port for container in pod["spec"]["containers"] for port in container.get("ports") or ())
    return next((int(each["containerPort"]) for each in ports if each.get("protocol", "TCP") == "TCP"), 0)
