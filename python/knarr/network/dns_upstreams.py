"""Finds out whether the DNS servers that this node forwards to are dead.

This module sends test queries only after the forwarder's own queries have failed. A test query asks for the root
or for the stub domain itself. A working server answers this at once, so one slow domain does not count as a fault. The
test queries go on until a server answers, so the fault clears even if pods have stopped sending queries.

Servers that have never answered may be absent on purpose, so they are tested only while pods ask for public names.
"""

import asyncio
import os
import re
import socket
import struct
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from knarr.conventions.node_reports import Fields
from knarr.kits.system.load import stretch
from knarr.kits.tasks import report_healthy
from knarr.kits.ticks import until_tick

PERIOD_SECONDS: Final = 15.0
ROUNDS: Final = 3
"""How many rounds in a row must have no answer."""
RESPONSE_SECONDS: Final = 2.0  # as in the forwarder
UNASKED_SECONDS: Final = 3600.0
"""Servers that have never answered stop counting as a fault once no pod has needed them for this long."""
HEADER: Final = struct.Struct("!2sBBHH4x")  # id, two bytes of flags, questions, answers; see RFC 1035, 4.1.1
RECURSION_DESIRED, IS_RESPONSE = 0x01, 0x80
NOERROR, SERVFAIL = 0, 2
TYPE_A, TYPE_NS, CLASS_IN = 1, 2, 1
_PUBLIC_NAME: Final = re.compile(r".+\.([a-z]{2}|com|net|org|edu|gov|info|biz|app|dev|cloud|tech|xyz)")
_MEMBER_NAME: Final = re.compile(r"[^.]+-\d+\.[^.]+")  # such as db-0.db, of a StatefulSet

Server = tuple[str, int]


class Response(NamedTuple):
    code: int
    records: int  # the number of records in the answer section


class Forwarder(Protocol):
    """The DNS forwarder, as `UpstreamWatch` uses it. A domain is a stub domain, or "" for all other names."""

    @property
    def upstreams(self) -> Mapping[str, Sequence[Server]]: ...
    @property
    def resolv_conf(self) -> os.PathLike[str]: ...
    def take_outcomes(self) -> Mapping[str, tuple[int, int, list[str]]]: ...
    def has_public_name(self, names: Collection[str]) -> bool: ...


@dataclass
class Suspicion:
    needed_at: float  # when a query of a pod last failed
    rounds: int = 0


def is_public_name(name: str, search_domains: Collection[str], namespaces: Collection[str]) -> bool:
    """Whether a query is for a name on the internet.

    Short names of the cluster's Services and pods do not count. Such names reach the upstream servers too, because a
    resolver also tries them with each of the host's search domains, and with no domain.
    """
    name = name.removesuffix(".")
    name = min((name.removesuffix(f".{domain}") for domain in search_domains), key=len, default=name)
    public = _PUBLIC_NAME.fullmatch(name)
    return public is not None and public[1] not in namespaces and not _MEMBER_NAME.fullmatch(name)


def query(server: Server, name: str, record_type: int, seconds: float) -> Response | None:
    """Send one query by UDP. Returns None without a response. Blocks."""
    labels = [each.encode() for each in name.split(".") if each]
    identifier = os.urandom(2)
    question = b"".join(bytes([len(each)]) + each for each in labels) + struct.pack("!xHH", record_type, CLASS_IN)
    family = socket.AF_INET6 if ":" in server[0] else socket.AF_INET
    with suppress(OSError, struct.error), socket.socket(family, socket.SOCK_DGRAM) as connection:
        connection.settimeout(seconds)
        connection.connect(socket.getaddrinfo(*server, family, flags=socket.AI_NUMERICHOST)[0][4])
        connection.send(HEADER.pack(identifier, RECURSION_DESIRED, 0, 1, 0) + question)
        echoed, flags, code, _, records = HEADER.unpack(connection.recv(HEADER.size))
        if echoed == identifier and flags & IS_RESPONSE:
            return Response(code & 0x0F, records)
    return None


def answers(server: Server, domain: str) -> bool:
    """Whether a server responds to a query for the domain's name servers, with anything but SERVFAIL. Blocks."""
    response = query(server, domain, TYPE_NS, stretch(RESPONSE_SECONDS))
    return response is not None and response.code != SERVFAIL


class UpstreamWatch:
    """Watches the upstream DNS servers.

    report: called with a list of fault details. The list has one entry for each domain whose servers are dead.
    """

    def __init__(self, forwarder: Forwarder, report: Callable[[Sequence[Fields]], None]) -> None:
        self._forwarder = forwarder
        self._report = report
        self._have_answered: set[str] = set()
        self._suspicions: dict[str, Suspicion] = {}
        self._has_result = False  # Until there is a result, the previous agent's report stands.

    @property
    def is_in_use(self) -> bool:
        """Whether the servers for outside names have ever answered."""
        return "" in self._have_answered

    async def run(self) -> None:
        while True:
            await asyncio.sleep(until_tick(PERIOD_SECONDS))
            await self.step(time.monotonic())
            report_healthy()

    async def step(self, now: float) -> None:
        upstreams = self._forwarder.upstreams
        for domain, (answered, _, failed_names) in self._forwarder.take_outcomes().items():
            if answered:
                self._record_answer(domain)
            elif self._was_needed(domain, upstreams.get(domain, ()), failed_names):
                self._suspicions.setdefault(domain, Suspicion(now)).needed_at = now
        for domain, suspicion in list(self._suspicions.items()):
            is_unneeded = domain not in self._have_answered and now - suspicion.needed_at > UNASKED_SECONDS
            if domain not in upstreams or is_unneeded:
                del self._suspicions[domain]
            elif await asyncio.to_thread(_any_answers, upstreams[domain], domain):
                self._record_answer(domain)
            else:
                suspicion.rounds += 1
        dead = sorted(domain for domain, each in self._suspicions.items() if each.rounds >= ROUNDS)
        self._has_result |= bool(dead)
        if self._has_result:
            self._report([self._fields(domain, upstreams[domain]) for domain in dead])

    def _was_needed(self, domain: str, servers: Sequence[Server], failed_names: Collection[str]) -> bool:
        if domain or domain in self._have_answered:
            return True
        return bool(servers) and self._forwarder.has_public_name(failed_names)

    def _record_answer(self, domain: str) -> None:
        self._have_answered.add(domain)
        self._suspicions.pop(domain, None)
        self._has_result = True

    def _fields(self, domain: str, servers: Sequence[Server]) -> Fields:
        source = {"domain": domain} if domain else {"file": os.fspath(self._forwarder.resolv_conf)}
        return {"servers": ", ".join(address for address, _ in servers), **source}


def _any_answers(servers: Sequence[Server], domain: str) -> bool:
    return any(answers(each, domain) for each in servers)
