"""Tests the network from inside a running pod: its access to the API, its unanswered connections, and its DNS
settings.
"""

import errno
import math
import select
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from knarr.conventions.container_troubles import Trouble
from knarr.kits.system import netns
from knarr.network.family import IPV4
from knarr.network.linux.conntrack import Attempt, unanswered_attempts

from ..config import AgentConfig
from ..pods.podspec import NodeFacts
from .container_mounts import NetworkCheck, RunningContainer
from .pod_facts import mounts_token
from .pod_names import SearchDomains, find_unresolved_service
lazy from ..node.networking import Networking

if TYPE_CHECKING:
    from ..pods import v1

API_PORT: Final = 443
SETTLE_SECONDS: Final = 30.0  # A new pod's rules may still change.
#: The number of connections and the seconds to wait, in each round. The second round tries several connections,
#: because the `kubernetes` Service may still route some of them to a dead master.
API_ROUNDS: Final = ((1, 0.2), (8, 1.0))
RETRY_SECONDS: Final = 45
"""Attempts must be this far apart. A client that looks the name up again has the new address sooner."""
_ATTEMPTS_MAX: Final = 5000
_ATTEMPTS_CACHE_SECONDS: Final = 5.0
_BLOCKED: Final = (errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ETIMEDOUT)


class _PodContext(NamedTuple):
    """What the event loop knows about a pod, for the thread that examines it. address: "" with hostNetwork."""

    pod: v1.Pod
    node: NodeFacts
    address: str
    may_connect_anywhere: bool
    forwards_names: bool


class PodNetworkChecks:
    def __init__(self, config: AgentConfig, facts: Callable[[], NodeFacts], network: Networking) -> None:
        self._facts = facts
        self._network = network
        self._has_proxy = "service-proxy" not in config.settings.disable
        self._api_address = IPV4.ranges(config.api_address)
        ranges = IPV4.ranges(config.shared_settings.get("service-cidr", ""))
        self._service_ranges = [IPv4Network(each, strict=False) for each in ranges.split(",") if "/" in each]
        self._search_domains = SearchDomains()
        self._lock = threading.Lock()
        self._dead_addresses: dict[str, str] = {}
        self._read_at = -math.inf

    def prepare(self, pod: v1.Pod) -> NetworkCheck:
        """Prepare a pod's check. Call this method in the event loop. The returned check blocks: run it in a thread."""
        local = self._network.local_pod(pod["metadata"]["uid"])
        is_free = local is not None and self._network.may_connect_anywhere(local)
        address = local.address if local else ""
        return partial(self._check, _PodContext(pod, self._facts(), address, is_free, self._network.forwards_names()))

    def _check(self, situation: _PodContext, containers: Sequence[RunningContainer]) -> Iterator[Trouble]:
        try:
            yield from self._find(situation, containers)
        except FileNotFoundError, ProcessLookupError:  # The container has ended.
            return
        except OSError as error:
            yield Trouble("network-untried", detail=error.strerror or str(error))

    def _find(self, situation: _PodContext, containers: Sequence[RunningContainer]) -> Iterator[Trouble]:
        pod, node = situation.pod, situation.node
        if "." in situation.address and not any(map(has_routes, containers)):
            yield Trouble("no-network", detail=situation.address)
            return
        oldest = min(containers, key=lambda each: each.started)
        if situation.address and self._has_proxy and (dead := self._dead_address_of(situation.address)):
            yield Trouble("dead-address", detail=dead)
        if situation.forwards_names and (wildcard := self._search_domains.find_wildcard(oldest, node)):
            yield wildcard
        if unresolved := find_unresolved_service(pod, node, containers):
            yield unresolved
        is_settled = time.time() - oldest.started > SETTLE_SECONDS
        needs_api = self._has_proxy and self._api_address and situation.may_connect_anywhere and mounts_token(pod)
        if is_settled and needs_api and not can_connect(oldest.processes[0], (self._api_address, API_PORT)):
            yield Trouble("api-unreachable", detail=f"{self._api_address}:{API_PORT}")

    def _dead_address_of(self, client: str) -> str:
        """The unused cluster IP that a client keeps connecting to.

        One read of the kernel's table serves all pods of a request.
        """
        with self._lock:
            if time.monotonic() - self._read_at > _ATTEMPTS_CACHE_SECONDS:
                self._dead_addresses = dead_addresses(unanswered_attempts(_ATTEMPTS_MAX), self._service_ranges)
                self._read_at = time.monotonic()
            return self._dead_addresses.get(client, "")


def dead_addresses(attempts: Iterable[Attempt], service_ranges: Sequence[IPv4Network]) -> dict[str, str]:
    """Find the clients that keep connecting to an unused cluster IP, and map each client to that IP:PORT.

    A connection to an existing Service is redirected or rejected, so it is never among the attempts.
    """
    times: dict[tuple[str, tuple[str, int]], list[int]] = {}
    for attempt in attempts:
        times.setdefault((attempt.client, attempt.server), []).append(attempt.seconds_left)
    return {
        client: f"{address}:{port}"
        for (client, (address, port)), left in sorted(times.items())
        if max(left) - min(left) >= RETRY_SECONDS and any(IPv4Address(address) in each for each in service_ranges)
    }


def has_routes(container: RunningContainer) -> bool:
    """Whether one of a container's processes has an IPv4 route. Some may have a network namespace of their own."""
    return any(len((each / "net/route").read_bytes().splitlines()) > 1 for each in container.processes)


def can_connect(process: Path, address: tuple[str, int]) -> bool:
    """Whether a TCP connection from a process's network namespace succeeds. No data is sent. Raises OSError."""
    with open(process / "ns/net", "rb", buffering=0) as namespace, netns.inside_namespace(namespace.fileno()):
        return any(_any_connects(address, count, seconds) for count, seconds in API_ROUNDS)


def _any_connects(address: tuple[str, int], count: int, seconds: float) -> bool:
    with ExitStack() as stack:
        poll = select.poll()
        pending = {}
        for _ in range(count):
            connection = stack.enter_context(socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
            if connection.connect_ex(address) not in _BLOCKED:
                pending[connection.fileno()] = connection
                poll.register(connection, select.POLLOUT)
        while pending and (ready := poll.poll(seconds * 1000)):
            for descriptor, _ in ready:
                poll.unregister(descriptor)
                if pending.pop(descriptor).getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) not in _BLOCKED:
                    return True
    return False
