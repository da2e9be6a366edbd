"""Finds out where connections to Services go.

One thread is all clients and all servers. The kernel delivers a packet while it is sent, so a connection that has no
response when nothing is left to do was dropped, however busy the machine is.
"""

import errno
import selectors
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from knarr.network.family import Family, family_of

from tests.peers.services import hosts
from tests.peers.services.cases import PORT, TARGET_PORTS, Case
from tests.peers.services.hosts import NAMES, NODE_IP, PODS, in_family

CLIENTS = ("near-1", "third", "node", "outside")
ROUNDS = (2, 2, 29, 50)
"""The connections for each number of endpoints. One is missed in so many with a chance of at most 5 in a billion."""
IDLE_SECONDS = 0.5
DROPPED, REJECTED = "dropped", "rejected"
RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_SOURCE_PORTS = {client: iter(range(11000, 30000)) for client in CLIENTS}
"""Each is used once: a datagram from the port of an earlier flow would continue that flow."""


class Probe(NamedTuple):
    case: str
    client: str
    target: str
    protocol: str
    address: tuple[str, int]
    rounds: int

    def __str__(self) -> str:
        return f"{self.client} to {self.target}"


def open_sockets(probes: list[Probe]) -> dict[Probe, socket.socket]:
    opened = {}
    for client in CLIENTS:
        if own := [probe for probe in probes if probe.client == client]:
            family = family_of(own[0].address[0])
            opened |= zip(own, hosts.open_sockets(client, [probe.protocol for probe in own], family), strict=True)
    for probe, each in opened.items():
        if probe.protocol == "UDP":
            each.bind(("", next(_SOURCE_PORTS[probe.client])))
    return opened


def probes_of(case: Case) -> Iterator[Probe]:
    spec = case.service()["spec"]
    if spec.get("clusterIP", "None") == "None":
        return
    targets = {"cluster IP": (spec["clusterIP"], PORT), "closed port": (spec["clusterIP"], PORT + 1)}
    if node_port := spec["ports"][0].get("nodePort"):
        targets["node port"] = in_family(NODE_IP, case.family), node_port
    if case.external:
        targets["external IP"] = spec["externalIPs"][0], PORT
    if balancer := case.load_balancer():
        targets["load balancer"] = balancer["ip"], PORT
    rounds = ROUNDS[max(len(case.endpoints), len(case.later or ()))]
    for target, address in targets.items():
        yield from (Probe(case.name, client, target, case.protocol, address, rounds) for client in CLIENTS)


class Traffic:
    """Each pod responds with its name and port, and with the source that it saw."""

    def __init__(self, family: Family) -> None:
        names = {in_family(address, family): name for address, name in NAMES.items()}
        self._selector = selectors.DefaultSelector()
        self._outcomes: dict[Probe, str] = {}
        for pod in PODS:
            for port in TARGET_PORTS:
                stream, datagrams = hosts.open_sockets(pod, ["TCP", "UDP"], family, port)
                stream.listen(4096)
                self._selector.register(stream, selectors.EVENT_READ, partial(_accept, names, f"{pod}:{port}"))
                self._selector.register(datagrams, selectors.EVENT_READ, partial(_reply, names, f"{pod}:{port}"))

    def send(self, sent: dict[Probe, socket.socket]) -> dict[Probe, str]:
        """The outcome of one connection or datagram for each probe. The caller closes the sockets."""
        self._outcomes = {}
        for probe, connection in sent.items():
            connection.connect_ex(probe.address)
            if probe.protocol == "UDP":
                with suppress(PermissionError):  # its own host has dropped or rejected it; only the latter responds
                    connection.send(b"?")
            self._selector.register(connection, selectors.EVENT_READ, partial(self._receive, probe))
            self._serve(0)
        while len(self._outcomes) < len(sent) and self._serve(IDLE_SECONDS):
            pass
        for probe in sent.keys() - self._outcomes.keys():
            self._selector.unregister(sent[probe])
            if _is_rejected(sent[probe]):  # With IPv6, a rejection during connect() does not wake the socket.
                self._outcomes[probe] = REJECTED
        return {probe: self._outcomes.get(probe, DROPPED) for probe in sent}

    def try_once(self, probes: list[Probe]) -> dict[Probe, str]:
        connections = open_sockets(probes)
        outcomes = self.send(connections)
        for connection in connections.values():
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
            connection.close()
        return outcomes

    def outcomes(self, probes: list[Probe]) -> dict[Probe, list[str]]:
        """All outcomes that each probe can have."""
        seen: dict[Probe, set[str]] = {probe: set() for probe in probes}
        for done in range(1, max(ROUNDS) + 1):
            for probe, outcome in self.try_once(probes).items():
                seen[probe].add(outcome)
            probes = [probe for probe in probes if done < probe.rounds and not seen[probe] & {DROPPED, REJECTED}]
        return {probe: sorted(found) for probe, found in seen.items()}

    def _serve(self, seconds: float) -> bool:
        events = self._selector.select(seconds)
        for key, _ in events:
            key.data(key.fileobj)
        return bool(events)

    def _receive(self, probe: Probe, connection: socket.socket) -> None:
        self._selector.unregister(connection)
        self._outcomes[probe] = REJECTED if _is_rejected(connection) else connection.recv(200).decode()


def _is_rejected(connection: socket.socket) -> bool:
    return connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNREFUSED


def _response(names: dict[str, str], server: str, source: str) -> bytes:
    return f"{server} from {names.get(source, source)}".encode()


def _accept(names: dict[str, str], server: str, listener: socket.socket) -> None:
    connection, (source, *_) = listener.accept()
    with connection:
        connection.send(_response(names, server, source))


def _reply(names: dict[str, str], server: str, datagrams: socket.socket) -> None:
    _, sender = datagrams.recvfrom(10)
    datagrams.sendto(_response(names, server, sender[0]), sender)
