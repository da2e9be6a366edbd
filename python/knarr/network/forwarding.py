"""Finds out whether this host's firewalls let the packets of pods pass.

A packet that the host itself sends or receives skips the hook `forward`. So the probe joins the pods' bridge from a
network namespace of its own. It sends a datagram between two unused pod addresses, both on the probe's bridge port:

    probe's namespace --veth--> bridge --> prerouting, forward, postrouting --> bridge --veth--> probe's namespace

No pod sees the datagram, and no NetworkPolicy names these addresses. The namespace and its links vanish when the
probe's socket closes, even if the agent is killed. A probe starts four processes, so it is sent only if another program
filters forwarded packets. It is sent again when that program's rules change.
"""

import asyncio
import logging
import os
import re
import socket
import struct
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv4Network
from itertools import chain, islice
from pathlib import Path
from subprocess import SubprocessError
from typing import Final

from knarr.conventions.node_reports import Fields
from knarr.kits.system import netns
from knarr.kits.system.load import stretch
from knarr.kits.system.paths import read_small
from knarr.kits.tasks import report_failure, report_healthy
from knarr.kits.ticks import until_tick
from knarr.network.attachments import Attachment
from knarr.network.linux.links import list_links, run_batch
from knarr.network.nft import Nft, NftError, run_once

log = logging.getLogger("knarr.network")

PERIOD_SECONDS: Final = 15.0
ROUNDS: Final = 3
"""How many probes in a row must be lost. After a firewall's reload, knarr needs a moment to open it again."""
LEGACY_PERIOD_SECONDS: Final = 120.0
"""The legacy backend of iptables announces no changes, so its rules are probed this often."""
LEGACY_TABLES: Final = Path("/proc/thread-self/net/ip_tables_names")
ATTEMPTS: Final = 5
ATTEMPT_SECONDS: Final = 0.2
CHAINS_NAMED_MAX: Final = 5
ETHERNET_IPV4: Final = 0x0800
DISCARD_PORT: Final = 9
LINK: Final = "probe"
# The probe's port gets the highest MAC address, because a bridge may adopt the lowest address of its ports. The
# bridge's address must not change, since pods have cached it.
PORT_MAC: Final = "fe:ff:ff:ff:ff:ff"
IP_HEADER: Final = struct.Struct("!BxH4xBBH4s4s")  # version and size, length, TTL, protocol, checksum, addresses


def foreign_forward_chains(listing: str) -> list[str]:
    """Other programs' chains that filter forwarded IPv4 packets, given the output of `nft list chains`."""
    tables = re.findall(r"^table ((?:ip|inet|bridge) (?!knarr)\S+) \{(.*?)^\}", listing, re.M | re.S)
    pattern = r"chain (\S+) \{[^}]*?hook forward "
    return [f"{table} {name}" for table, text in tables for name in re.findall(pattern, text)]


def unused_addresses(network: IPv4Network, used: Collection[str]) -> tuple[IPv4Address, IPv4Address]:
    """Two addresses that no pod has, from the end of the range.

    If the range is full, its network and broadcast addresses are used.
    """
    free = (network[index] for index in range(network.num_addresses - 2, 1, -1) if str(network[index]) not in used)
    source, destination = islice(chain(free, (network[0], network[-1])), 2)
    return source, destination


def is_forwarded(bridge: str, source: IPv4Address, destination: IPv4Address) -> bool:
    """Send one probe through the bridge. Blocks. Raises OSError."""
    port = f"knarr-p{os.urandom(4).hex()}"
    # Give the probe's port the bridge's MTU, because a bridge adopts the lowest MTU of its ports.
    mtu = next((each["mtu"] for each in list_links("show", "dev", bridge)), 1500)
    with ExitStack() as stack:
        host = stack.enter_context(open(netns.OWN, "rb"))
        peer = f"name {port} address {PORT_MAC} mtu {mtu} netns /proc/{os.getpid()}/fd/{host.fileno()}"
        with netns.inside_new_namespace():
            commands = [f"link add {LINK} mtu {mtu} type veth peer {peer}", f"link set {LINK} addrgenmode none up"]
            run_batch("ip", commands)
            connection = stack.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0))
            connection.bind((LINK, ETHERNET_IPV4))
        run_batch("ip", [f"link set {port} master {bridge} up", f"link set {port} type bridge_slave hairpin on"])
        return any(_probe_comes_back(connection, source, destination) for _ in range(ATTEMPTS))


def _probe_comes_back(connection: socket.socket, source: IPv4Address, destination: IPv4Address) -> bool:
    """Whether a probe frame comes back.

    The frame is addressed to its sender, so the bridge returns the frame and does not flood it to the pods.
    """
    own_mac = connection.getsockname()[4]
    payload = os.urandom(32)
    source_port = 32768 + payload[0] * 64  # Use a new flow each time, so that no earlier firewall verdict applies.
    datagram = struct.pack("!HHH2x", source_port, DISCARD_PORT, 8 + len(payload)) + payload
    fields = [0x45, IP_HEADER.size + len(datagram), 64, socket.IPPROTO_UDP, 0, source.packed, destination.packed]
    fields[4] = -int.from_bytes(IP_HEADER.pack(*fields)) % 0xFFFF
    deadline = time.monotonic() + stretch(ATTEMPT_SECONDS)
    connection.send(own_mac * 2 + ETHERNET_IPV4.to_bytes(2) + IP_HEADER.pack(*fields) + datagram)
    with suppress(TimeoutError):
        while (remaining := deadline - time.monotonic()) > 0:
            connection.settimeout(remaining)
            frame = connection.recv(256)
            # Check the protocol too, because an ICMP rejection also quotes the payload.
            if frame.endswith(payload) and frame[23] == socket.IPPROTO_UDP:
                return True
    return False


class ForwardingWatch:
    """Watches whether pods' packets are forwarded.

    attachments: returns the pods on the bridge. ranges: returns the address ranges of all pods. report: called with
    the fault's details, or with an empty list if there is no fault.
    """

    def __init__(
        self,
        nft: Nft,
        attachments: Callable[[], Sequence[Attachment]],
        ranges: Callable[[], str],
        report: Callable[[Sequence[Fields]], None],
    ) -> None:
        self._nft = nft
        self._attachments = attachments
        self._ranges = ranges
        self._report = report
        self._passed: object = None  # the state of the firewalls when a probe last passed
        self._losses = 0

    async def run(self) -> None:
        errors = 0
        while True:
            await asyncio.sleep(until_tick(PERIOD_SECONDS))
            try:
                await self.step(time.monotonic())
            except (OSError, NftError, SubprocessError) as error:
                errors += 1
                log.warning("could not probe the forwarding of pods' packets: error=%s", error)
                if errors >= ROUNDS:
                    report_failure(f"cannot probe the firewall: {error}")
            else:
                errors = 0
                report_healthy()

    async def step(self, now: float) -> None:
        """Run one check and report the result. If this raises, the previous report stays in effect."""
        attached = self._attachments()
        chains = await asyncio.to_thread(self._suspect_chains, attached, now) if attached else None
        self._losses = 0 if chains is None else self._losses + 1
        if chains is None:
            self._report([])
        elif self._losses >= ROUNDS:
            self._report([{"chains": ", ".join(chains[:CHAINS_NAMED_MAX]), "ranges": self._ranges()}])

    def _suspect_chains(self, attached: Sequence[Attachment], now: float) -> list[str] | None:
        """The chains that may have dropped the probe; None if packets pass."""
        legacy = ["iptables-legacy FORWARD"] if _has_legacy_filter() else []
        network = attached[-1].gateway.network
        state = (self._nft.count_foreign_changes(), network, legacy and now // LEGACY_PERIOD_SECONDS)
        if state == self._passed:
            return None
        chains = foreign_forward_chains(run_once("list chains")) + legacy
        addresses = unused_addresses(network, {each.address for each in attached})
        if chains and not is_forwarded(attached[-1].bridge, *addresses):
            return chains
        self._passed = state
        return None


def _has_legacy_filter() -> bool:
    try:
        return b"filter" in read_small(LEGACY_TABLES)
    except OSError:  # The module is not loaded.
        return False
