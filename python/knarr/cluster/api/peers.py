"""Asks other masters directly whether they are ready, and which group they are in. Needs no leader or credentials."""

import ipaddress
import socket
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from knarr.cluster.api import group_record, masters
from knarr.cluster.api.group_record import Group, GroupRecord
from knarr.cluster.config import Config, bracket_ipv6
lazy from knarr import _core

SECONDS_MAX = 2.0


@dataclass(frozen=True, slots=True)
class Peer:
    """A master that responded to a probe. An older release reports no group, and the member id 0."""

    address: str
    ready: bool
    group: Group | None
    member: int


def probe(config: Config, addresses: Iterable[str], authority: bytes | None = None) -> list[Peer]:
    """The masters that respond with a certificate signed by `authority`, or by default by this host's CA.

    The list is empty if the CA cannot be read.
    """
    targets = {each: target for each in addresses if (target := _resolve(each))}
    if not targets:
        return []
    try:
        ca = authority or (config.paths.pki / "ca.crt").read_bytes()
        answers = _core.ask_masters(ca, list(targets.values()), SECONDS_MAX) if ca else [None] * len(targets)
    except FileNotFoundError, ValueError:
        return []
    return [
        Peer(address, answer[0], Group(*answer[1][0]) if answer[1] else None, answer[1][1] if answer[1] else 0)
        for address, answer in zip(targets, answers, strict=True)
        if answer is not None
    ]


def try_connection(address: str) -> Literal["held", "closed", "unreachable"]:
    """Open a TCP connection to the address, and report what happens to it.

    held: the peer's kernel keeps the connection open, as happens with a stalled master.
    closed: the peer runs no server, or is a proxy whose master is gone.
    unreachable: the peer may be powered off, or only cut off from this host.
    """
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host.strip("[]"), int(port)), SECONDS_MAX) as connection:
            try:
                connection.recv(1)
            except TimeoutError:
                return "held"
    except ConnectionError:
        return "closed"
    except OSError, ValueError:
        return "unreachable"
    return "closed"


def peer_addresses(config: Config) -> list[str]:
    """The addresses of the other masters of this master's group, as far as it knows them."""
    record = group_record.read(config)
    if record is not None and record.masters:
        return list(record.others(config.node_name).values())
    return [each for each in masters.known_addresses(config) if each != masters.own_address(config)]


def find_successor_peer(record: GroupRecord, found: Iterable[Peer]) -> Peer | None:
    """The peer in the newest group that has replaced the recorded group, if any."""
    later = [each for each in found if each.group is not None and each.group.succeeds(record.group)]
    return max(later, key=lambda each: each.group.founded if each.group else 0, default=None)


def _resolve(address: str) -> str:
    """Resolve HOST:PORT to IP:PORT; "" if that fails."""
    host, _, port = address.rpartition(":")
    try:
        return f"{bracket_ipv6(str(ipaddress.ip_address(host.strip('[]'))))}:{port}"
    except ValueError:
        try:
            return f"{socket.gethostbyname(host)}:{port}" if host else ""
        except OSError:
            return ""
