"""Runs an `Election` against the Leases, the link and the clock, in a thread that a busy process does not delay."""

import asyncio
import logging
import os
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from knarr.client import ApiError
from knarr.kits.tasks import Latch, TaskHealth, describe_error, supervise
from knarr.network.family import FAMILIES, Family, family_of
from knarr.network.linux import addresses
from knarr.network.virtual.beats import BeatSocket
from knarr.network.virtual.election import LEAVE_SECONDS, RENEW_SECONDS, RESTART_SECONDS, Election
from knarr.network.virtual.leases import Leases
from knarr.network.virtual.link import Link, LinkSocket, find_link
from knarr.network.virtual.record import Record
from knarr.network.virtual.sockets import open_socket

log = logging.getLogger("knarr.network")

REQUEST_SECONDS: Final = 3.0
"""An older response says too little about the other candidates."""
ALONE_REQUEST_SECONDS: Final = 30.0
RETRY_SECONDS: Final = 0.2

Candidates = Mapping[str, Sequence[str]]


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)  # This clock includes the time in which the host was suspended.


def _random_text() -> str:
    return os.urandom(6).hex()


class Announcer:
    """Holds the virtual addresses that this host wins in the election, from `start` until `stop`.

    The callbacks run in the announcer's thread.
    """

    def __init__(
        self,
        name: str,
        managed: Sequence[str],  # all possible addresses, in ascending order within each family
        open_leases: Callable[[], Leases],
        candidates: Callable[[], Candidates] | None = None,  # for Services; by default, all hosts with a Lease
        on_added: Callable[[], object] = lambda: None,  # called before a new address is announced
        on_lost: Callable[[frozenset[str]], object] = lambda _names: None,
    ) -> None:
        self._name = name
        self._managed = managed
        self._open_leases = open_leases
        self._candidates = candidates
        self._on_added = on_added
        self._on_lost = on_lost
        self._by_family = {family: found for family in FAMILIES if (found := family.select(managed))}
        self._ports: dict[Family, LinkSocket] = {}  # only for the families whose subnet this host is in
        self._beats: BeatSocket | None = None
        self._stepped_at = _now()
        self._present: set[str] = set()
        self._peers: set[str] = set()
        self._own: set[str] = set()
        self._lost: frozenset[str] = frozenset()
        self._health = TaskHealth()
        self._is_renewing = True
        self._stopping = asyncio.Event()
        self._renewal_due = Latch()
        self._is_exiting = False
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=lambda: self._loop.run_until_complete(self._run()), name="announcer")

    @property
    def problem(self) -> str:
        return next((each.reason for each in list(self._health.failures.values())), "")

    @property
    def has_addresses(self) -> bool:
        return bool(self._present)

    def start(self) -> None:
        self._thread.start()

    def stop(self, is_exiting: bool = True) -> None:
        """Hand the addresses over to other hosts, in at most `LEAVE_SECONDS`.

        is_exiting: the other candidates should count this host as lost.
        """
        self._is_exiting = is_exiting
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()
        self._loop.close()

    async def _run(self) -> None:
        task = asyncio.create_task(supervise("virtual-addresses", self._serve, health=self._health))
        await self._stopping.wait()
        self._renewal_due.set()
        await asyncio.wait((task,), timeout=LEAVE_SECONDS)
        task.cancel()
        await asyncio.wait((task,))

    async def _serve(self) -> None:
        self._election = Election(self._name, _random_text())
        self._election.adopt(addresses.virtual_addresses().intersection(self._managed), _now())
        leases = self._open_leases()
        try:
            self._step()
            async with asyncio.TaskGroup() as tasks:
                steps = tasks.create_task(self._keep_stepping())
                await self._keep_renewing(leases)
                steps.cancel()
        finally:
            self._bridge_restart()
            self._remove(self._present, "this process stops")
            self._set_links({})
            await leases.close()

    def _bridge_restart(self) -> None:
        """Leave a Service's address on the link while this process restarts, if no other node can take the address."""
        if self._candidates is None:
            return
        with suppress(OSError):  # The link is gone.
            for address in [each for each in self._present if not self._election.is_wanted(each)]:
                addresses.add_virtual(self._ports[family_of(address)].link.number, address, RESTART_SECONDS)
                self._present.remove(address)

    async def _keep_renewing(self, leases: Leases) -> None:
        """Keep renewing the Lease. Returns once the process is stopping and no address awaits a handover."""
        election = self._election
        while True:
            self._update_candidates()
            is_last = self._stopping.is_set()
            record = self._record(is_last)
            must_write = election.owes_writes() or not election.is_stored(record)
            try:
                await self._renew(leases, record, must_write)
            except (ApiError, TimeoutError) as error:
                if self._is_renewing:
                    log.warning("could not renew the Lease of virtual addresses: error=%s", describe_error(error))
                self._is_renewing = False
                await asyncio.sleep(RETRY_SECONDS)
                continue
            if not self._is_renewing:
                log.info("renewed the Lease of virtual addresses again")
            self._is_renewing = True
            if election.lost != self._lost:
                self._lost = election.lost
                self._on_lost(self._lost)
            if is_last and not any(map(election.is_wanted, self._present)):
                return
            if election.is_stored(self._record(is_last)) and (must_write or not election.owes_writes()):
                await self._renewal_due.wait(RETRY_SECONDS if is_last else RENEW_SECONDS)
            else:
                self._step()

    def _record(self, is_last: bool) -> Record:
        host, hardware = (self._beats.link.host, self._beats.link.hardware.hex()) if self._beats else ("", "")
        return self._election.record(_random_text(), host, hardware, is_last and self._is_exiting)

    async def _renew(self, leases: Leases, record: Record, must_write: bool) -> None:
        """Renew once: exchange Leases, update the election, and send beats. Raises ApiError, TimeoutError."""
        async with asyncio.timeout(REQUEST_SECONDS if self._election.has_peers() else ALONE_REQUEST_SECONDS):
            records = await leases.renew(record if must_write else None, sorted({self._name, *self._peers}))
        own = records.pop(self._name, Record())
        if self._candidates is None:
            self._peers = set(records)
            self._update_candidates()
        beats = self._beats.receive() if self._beats else ()
        self._election.on_renewed(record if must_write else own, records, beats, _now())
        if self._beats is not None:
            for hardware in self._election.listeners():
                self._beats.send(hardware, record.beacon)

    def _update_candidates(self) -> None:
        wanted: Candidates = {}
        if self._ports and not self._stopping.is_set():
            everyone = sorted({self._name, *self._peers})
            wanted = self._candidates() if self._candidates else dict.fromkeys(self._managed, everyone)
            self._peers = {name for names in wanted.values() for name in names} - {self._name}
        self._election.set_candidates({each: wanted[each] for each in self._possible(wanted)}, _now())

    def _possible(self, wanted: Iterable[str]) -> set[str]:
        """The wanted addresses that this host can hold."""
        return {each for each in wanted if family_of(each) in self._ports} - self._own

    async def _keep_stepping(self) -> None:
        while True:
            await asyncio.sleep(RENEW_SECONDS)
            self._step()

    def _step(self) -> None:
        links = {family: port.link for family, port in self._ports.items()}
        self._set_links({family: find_link(found, links.get(family)) for family, found in self._by_family.items()})
        listed = [each for family in self._by_family for each in addresses.list_addresses(family)]
        self._own = {each.address for each in listed if not each.is_virtual}
        lapsed = self._present - {each.address for each in listed if each.is_virtual}
        self._log_lapses(lapsed)
        self._stepped_at = _now()
        actions = self._election.step(_now())
        wanted = self._possible(actions.lifetimes)
        self._remove(self._present & self._own, "it is now one of the host's own addresses")
        self._remove(self._present - wanted)
        added = wanted - self._present
        returned = wanted & lapsed
        self._present = wanted
        for address in wanted:
            addresses.add_virtual(self._ports[family_of(address)].link.number, address, actions.lifetimes[address])
        if added or returned:
            self._on_added()
            self._log(logging.INFO, "holding virtual addresses", added)
            self._log(logging.INFO, "holding virtual addresses again", returned, "no other host has taken it")
        for family, port in self._ports.items():
            for address in family.select(actions.announce):
                port.announce(address)
            for address in family.select(actions.demand):
                port.probe(address, is_demand=True)
            for address in family.select(actions.probe):
                port.probe(address)
            for address in family.select(actions.ping):
                port.ping(address)

    def _log_lapses(self, lapsed: set[str]) -> None:
        reason = f"it is no longer on the link; this process last extended it {_now() - self._stepped_at:.1f} s ago"
        self._log(logging.WARNING, "virtual addresses have lapsed", lapsed, reason)

    def _log(self, level: int, message: str, changed: Iterable[str], reason: str = "") -> None:
        """Log the changed addresses, one line per reason. Without `reason`, the election supplies the reasons."""
        groups: dict[str, list[str]] = {}
        for address in sorted(changed):
            groups.setdefault(reason or self._election.reasons[address], []).append(address)
        for why, group in groups.items():
            log.log(level, message, extra={"addresses": ",".join(group), "reason": why})

    def _remove(self, gone: set[str], reason: str = "") -> None:
        if gone:
            addresses.remove_virtual(gone)
            self._log(logging.INFO, "released virtual addresses", gone, reason)
            self._present = self._present - gone

    def _set_links(self, links: Mapping[Family, Link | None]) -> None:
        """Open and close sockets to match these links.

        A family that loses its link does not disturb the other family. The beats use the first link.
        """
        for family, port in list(self._ports.items()):
            if port.link != links.get(family):
                self._loop.remove_reader(port)
                self._ports.pop(family).close()
                self._remove(set(family.select(self._present)), "the link is down, or has another address")
        first = next(filter(None, links.values()), None)
        if self._beats is not None and self._beats.link != first:
            self._beats.close()
            self._beats = None
        if self._beats is None and first is not None:
            self._beats = BeatSocket(first)
        for family, link in links.items():
            if link is not None and family not in self._ports:
                port = self._ports[family] = open_socket(link)
                self._loop.add_reader(port, self._receive, port)

    def _receive(self, port: LinkSocket) -> None:
        now = _now()
        contested = set()
        for packet in port.receive():
            if packet.is_demand:
                self._election.on_demand(packet.address, now)
            else:
                self._election.on_answer(packet.address, packet.hardware.hex(":"), now)
            contested.add(packet.address)
        if gone := {each for each in contested & self._present if not self._election.answers_for(each)}:
            self._log_lapses(gone - addresses.virtual_addresses())
            self._remove(gone)
