"""Runs an `Election` against the Leases, the link and the clock, in a thread that a busy process does not delay."""

from __future__ import annotations

import asyncio
import logging
import os
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from knarr.client import ApiError
from knarr.kits.tasks import Latch, TaskHealth, describe_error, supervise
from knarr.network.linux import addresses
from knarr.network.virtual import arp
from knarr.network.virtual.election import LEAVE_SECONDS, RENEW_SECONDS, Election
from knarr.network.virtual.leases import Leases

log = logging.getLogger("knarr.network")

REQUEST_SECONDS: Final = 3.0
RETRY_SECONDS: Final = 0.2
RESTART_SECONDS: Final = 30
"""The lifetime of a Service's address that no other node can take from a stopping agent. It bridges a restart."""

Candidates = Mapping[str, Sequence[str]]


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)  # It includes the time in which the host was suspended.


class Announcer:
    """Holds this host's share of some addresses from `start` until `stop`. The callbacks run in its thread."""

    def __init__(
        self,
        name: str,
        managed: Sequence[str],  # all possible addresses, in ascending order
        open_leases: Callable[[], Leases],
        candidates: Callable[[], Candidates] | None = None,  # for Services; by default, all hosts with a Lease
        on_added: Callable[[], object] = lambda: None,  # called before a new address is announced
        on_lost: Callable[[frozenset[str]], object] = lambda _names: None,
    ) -> None:
        self._name, self._managed, self._open_leases, self._candidates = name, managed, open_leases, candidates
        self._on_added, self._on_lost = on_added, on_lost
        self._arp: arp.ArpSocket | None = None
        self._present: set[str] = set()
        self._peers: set[str] = set()
        self._own: set[str] = set()
        self._lost: frozenset[str] = frozenset()
        self._health, self._is_renewing = TaskHealth(), True
        self._stopping, self._renewal_due, self._is_exiting = asyncio.Event(), Latch(), False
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
        """Hand the addresses over, in at most `LEAVE_SECONDS`. is_exiting: the others should count the host as lost."""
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
        self._election = Election(self._name, outlives_api=self._candidates is not None)
        if self._candidates is not None:
            self._election.adopt(addresses.virtual_addresses().intersection(self._managed), _now())
        leases = self._open_leases()
        try:
            self._step()
            async with asyncio.TaskGroup() as tasks:
                steps = tasks.create_task(self._keep_stepping())
                await self._keep_renewing(leases)
                steps.cancel()
            if self._candidates is not None and self._arp is not None:
                while self._present:
                    addresses.add_virtual(self._arp.link.number, self._present.pop(), RESTART_SECONDS)
        finally:
            self._set_link(None)
            await leases.close()

    async def _keep_renewing(self, leases: Leases) -> None:
        """Renew until the process stops, and no other host is about to take an address from it."""
        election = self._election
        while True:
            self._update_candidates()
            host = self._arp.link.host if self._arp else ""
            is_last = self._stopping.is_set()
            record = election.record(os.urandom(6).hex(), host, is_last and self._is_exiting)
            try:
                async with asyncio.timeout(REQUEST_SECONDS):
                    peers = await leases.renew(record, sorted(self._peers))
            except (ApiError, TimeoutError) as error:
                if self._is_renewing:
                    log.warning("could not renew the Lease of virtual addresses: error=%s", describe_error(error))
                self._is_renewing = False
                await asyncio.sleep(RETRY_SECONDS)
                continue
            self._is_renewing = True
            if self._candidates is None:
                self._peers = set(peers)
                self._update_candidates()
            election.on_renewed(record, peers, _now())
            if election.lost != self._lost:
                self._lost = election.lost
                self._on_lost(self._lost)
            if is_last and not any(election.is_wanted(each, _now()) for each in self._present):
                return
            if election.record(record.nonce, host, record.stopped) == record:
                await self._renewal_due.wait(RETRY_SECONDS if is_last else RENEW_SECONDS)
            else:
                self._step()

    def _update_candidates(self) -> None:
        wanted: Candidates = {}
        if self._arp is not None and not self._stopping.is_set():
            everyone = sorted({self._name, *self._peers})
            wanted = self._candidates() if self._candidates else dict.fromkeys(self._managed, everyone)
            self._peers = {name for names in wanted.values() for name in names} - {self._name}
        self._election.set_candidates({each: wanted[each] for each in wanted.keys() - self._own}, _now())

    async def _keep_stepping(self) -> None:
        while True:
            await asyncio.sleep(RENEW_SECONDS)
            self._step()

    def _step(self) -> None:
        self._set_link(arp.find_link(self._managed))
        self._own = {each.address for each in addresses.list_addresses() if not each.is_virtual}
        actions = self._election.step(_now())
        if (port := self._arp) is None:
            return
        wanted = actions.lifetimes.keys() - self._own
        self._remove(self._present - wanted)
        added, self._present = wanted - self._present, wanted
        for address in wanted:
            addresses.add_virtual(port.link.number, address, actions.lifetimes[address])
        if added:
            self._on_added()
            log.info("holding virtual addresses: addresses=%s", ",".join(sorted(added)))
        for address in actions.announce:
            port.send(address, address)
        for address in actions.demand:
            port.send(arp.NO_ADDRESS, address, arp.DEMAND)
        for address in actions.probe:
            port.send(arp.NO_ADDRESS, address)
        for address in actions.ping:
            port.send(port.link.host, address)

    def _remove(self, gone: set[str]) -> None:
        if gone:
            addresses.remove_virtual(gone)
            log.info("released virtual addresses: addresses=%s", ",".join(sorted(gone)))
            self._present = self._present - gone

    def _set_link(self, link: arp.Link | None) -> None:
        if self._arp is not None and self._arp.link != link:
            self._loop.remove_reader(self._arp)
            self._arp.close()
            self._arp = None
            self._remove(self._present)
        if self._arp is None and link is not None:
            self._arp = arp.ArpSocket(link)
            self._loop.add_reader(self._arp, self._receive, self._arp)

    def _receive(self, port: arp.ArpSocket) -> None:
        now, contested = _now(), set()
        for packet in port.receive():
            if packet.is_demand:
                self._election.on_demand(packet.target, now)
            else:
                self._election.on_answer(packet.sender, packet.hardware.hex(":"), now)
            contested.add(packet.target if packet.is_demand else packet.sender)
        self._remove({each for each in contested & self._present if not self._election.answers_for(each)})
