"""Decides which virtual addresses this host answers for. It is pure: the caller passes the time, Leases and packets.

Each candidate has one Lease for all its addresses. In a renewal, a candidate reads all candidates' Leases, and then
sends the others a heartbeat ("beat") on the link. Before the read, the candidate writes its own Lease, but only if the
content has changed, or if another candidate does not receive the beats or runs a release that has no beats. So an idle
cluster writes nothing, and the Leases still decide who holds what.

            no live host claims it, and            the claim is stored, and a candidate
            this is the first live candidate       just held it, or nobody answers probes
    STANDBY ------------------------------> CLAIMED -----------------------------------> HELD
       ^                                                                                 |  |
       |<------ a higher term; or no renewal, and a rival answers or a standby does not -'  |
       '<------ LEAVING: answers until its successor does <------- no longer a candidate ---'

A Lease has expired when this host has seen neither a change nor a beat for a while, so clocks need not agree. Until the
first change or beat, a Lease does not prove who holds an address: it may be from before a restart or from a snapshot,
and another machine may answer for the address by now.

"ARP" here also means IPv6's neighbour discovery. Each address has its own election, whatever its family.

A slow or absent API must not take an address down. So a holder that cannot renew keeps its address as long as all
standbys answer ARP: if a standby took over, the holder would see that on the link. But the rest of the cluster may
have chosen other candidates meanwhile, and the holder may learn of them long after its next renewal. So just after an
outage, the holder trusts ARP over the Leases.
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from knarr.network.virtual.record import Record

RENEW_SECONDS: Final = 0.5
MISS_SECONDS: Final = 0.9
"""After this time without a beat, a host asks for writes. They then show before the Lease expires."""
EXPIRY_SECONDS: Final = 2.9
OBSERVED_SECONDS: Final = 1.5
"""The API must have worked for this part of the expiry, or all Leases would expire when the masters elect a leader."""
OVERDUE_SECONDS: Final = 1.5
"""After this time without a renewal, a holder looks out for a successor."""
HOLD_SECONDS: Final = 4.0
"""How long a holder answers without a renewal. That outlasts an election of the masters."""
LIFETIME_SECONDS: Final = 3
"""After this time, the kernel removes the address of a process that is frozen or dead."""
ALONE_SECONDS: Final = 60
"""The lifetime of an address that no other host could take. It ends too, or a dead process would block a later one."""
GONE_SECONDS: Final = 60.0
"""After this time without a sign of life, a candidate is disregarded. The Lease of a removed master stays."""
RESTART_SECONDS: Final = 30
"""How long an address outlives its process, and how long the next process may take to claim it."""
LEAVE_SECONDS: Final = 2.0
PROBE_SECONDS: Final = 0.9
OVERLAP_SECONDS: Final = 5.0
"""How long the previous holder may still answer. A new one keeps announcing for that time."""
ANNOUNCE_SECONDS: Final = 10.0
LOST_SECONDS: Final = 30.0
"""How long a lost host is remembered after it ceases to be a candidate. By then its endpoints are not ready."""


@dataclass
class _Peer:
    record: Record
    changed_after: float
    beat_at: float
    observed_seconds: float = 0.0
    is_live: bool = True
    has_renewed: bool = False  # whether this host has seen a change or a beat
    # The peer's record as it was before the first change that this host saw. Kept until this host's next renewal.
    first_record: Record | None = None

    def has_just_held(self, address: str) -> bool:
        records = (self.record, self.first_record) if self.is_live and self.has_renewed else ()
        return any(each is not None and each.holds(address) for each in records)


@dataclass
class _Claim:
    term: int
    silent_since: float = math.inf  # since when probes have had no answer; infinite until the claim is stored
    is_probed: bool = False  # whether a probe was sent since the last answer
    held_since: float | None = None
    announce_at: float = 0.0
    predates_outage: bool = False
    rival: str = ""
    rival_at: float = -math.inf

    def is_unopposed(self, now: float) -> bool:
        return self.is_probed and now - self.silent_since >= PROBE_SECONDS


@dataclass
class Actions:
    """What to do on the link now."""

    lifetimes: dict[str, int] = field(default_factory=dict)  # the addresses to keep on the link; values in seconds
    announce: list[str] = field(default_factory=list)
    demand: list[str] = field(default_factory=list)  # addresses to probe, telling a former holder to release them
    probe: list[str] = field(default_factory=list)
    ping: set[str] = field(default_factory=set)  # the standbys' own addresses


class Election:
    """One host's part in the election. beacon: a random id that this host sends in its beats."""

    def __init__(self, name: str, beacon: str) -> None:
        self._name = name
        self._beacon = beacon
        self.reasons: dict[str, str] = {}  # why this host last began or ceased to answer for each address
        self._stored = Record()
        self._candidates: Mapping[str, Sequence[str]] = {}
        self._peers: dict[str, _Peer] = {}
        self._claims: dict[str, _Claim] = {}
        self._leaving_until: dict[str, float] = {}
        self._peer_held_at: dict[str, float] = {}
        self._last_holders: dict[str, str] = {}
        self._heard_at: dict[str, float] = {}
        self._lost_at: dict[str, float] = {}
        self._renewed_at = -math.inf
        self._doubts_until = -math.inf  # after an outage, ARP overrides the Leases until this time

    @property
    def lost(self) -> frozenset[str]:
        """The other candidates that have stopped, or whose Lease has expired."""
        return frozenset(self._lost_at)

    def set_candidates(self, candidates: Mapping[str, Sequence[str]], now: float) -> None:
        """Set the addresses that this host can hold, each with all its candidates in the order of preference."""
        self._candidates = candidates
        self._peer_held_at = {each: at for each, at in self._peer_held_at.items() if each in candidates}
        for address in self._claims.keys() - candidates.keys():
            if self._claims.pop(address).held_since is not None:
                self._leaving_until[address] = now + LEAVE_SECONDS
                self.reasons[address] = "this host stops, or is no longer a candidate"

    def adopt(self, addresses: Iterable[str], now: float) -> None:
        """Keep answering for the addresses that this host's previous process left, until a holder is elected."""
        for address in addresses:
            self._leaving_until[address] = now + RESTART_SECONDS
            self.reasons[address] = f"the previous process's address is kept for at most {RESTART_SECONDS} s"

    def record(self, nonce: str, host: str, hardware: str, stopped: bool = False) -> Record:
        """What this host's Lease should say."""
        claims = self._claims.items()
        return Record(
            nonce=nonce,
            host=host,
            standby=frozenset(self._candidates.keys() - self._claims.keys()),
            claims={address: claim.term for address, claim in claims},
            pending=frozenset(address for address, claim in claims if claim.held_since is None),
            conflicts={address: claim.rival for address, claim in claims if claim.rival},
            stopped=stopped,
            beacon=self._beacon,
            hardware=hardware,
            missed=frozenset(
                name for name, peer in self._peers.items() if self._renewed_at - peer.beat_at >= MISS_SECONDS
            ),
        )

    def is_stored(self, record: Record) -> bool:
        """Whether this host's Lease already has this record, apart from the nonce."""
        return replace(record, nonce=self._stored.nonce) == self._stored

    def owes_writes(self) -> bool:
        """Whether this host must keep writing its Lease, because another candidate would otherwise consider it lost."""
        return any(peer.record.needs_writes_of(self._name) for peer in self._peers.values() if not self._is_gone(peer))

    def listeners(self) -> list[str]:
        """The hardware addresses that get a beat after each renewal."""
        records = (peer.record for peer in self._peers.values() if not self._is_gone(peer))
        return [each.hardware for each in records if each.hardware]

    def has_peers(self) -> bool:
        return not all(map(self._is_gone, self._peers.values()))

    def _is_gone(self, peer: _Peer) -> bool:
        return peer.observed_seconds >= GONE_SECONDS

    def on_renewed(self, stored: Record, peers: Mapping[str, Record], beats: Collection[str], now: float) -> None:
        """Process a renewal.

        stored: the record in this host's Lease. peers: the records in the other Leases, which were read afterwards.
        beats: the sender ids ("beacons") of the beats that have arrived since the last renewal.
        """
        self._stored = stored
        self._observe(peers, beats, now)
        if HOLD_SECONDS < now - self._renewed_at < math.inf:
            self._doubts_until = now + OVERLAP_SECONDS
            for claim in self._claims.values():
                claim.predates_outage = claim.held_since is not None
        self._renewed_at = now
        for address in self._candidates:
            self._elect(address, now)

    def _observe(self, records: Mapping[str, Record], beats: Collection[str], now: float) -> None:
        known, self._peers = self._peers, {}
        for name, record in records.items():
            peer = known.get(name)
            has_beat = bool(record.beacon) and record.beacon in beats
            if peer is None:
                peer = _Peer(record, now, now)
            elif has_beat or peer.record.nonce != record.nonce:
                first = peer.record if peer.is_live and not peer.has_renewed else None
                beat_at = now if has_beat else peer.beat_at
                peer = _Peer(record, self._renewed_at, beat_at, has_renewed=True, first_record=first)
            else:
                peer.first_record = None
                peer.observed_seconds += min(now - self._renewed_at, RENEW_SECONDS)
            has_expired = now - peer.changed_after >= EXPIRY_SECONDS and peer.observed_seconds >= OBSERVED_SECONDS
            peer.is_live = not has_expired and not record.stopped
            self._peers[name] = peer
            self._lost_at[name] = -math.inf if peer.is_live else now
        self._lost_at = {name: at for name, at in self._lost_at.items() if now - at < LOST_SECONDS}
        self._heard_at = {record.host: now for record in records.values()}

    def _elect(self, address: str, now: float) -> None:
        names = self._candidates[address]
        peers = {name: self._peers[name] for name in names if name in self._peers}
        live = {name: peer.record for name, peer in peers.items() if peer.is_live}
        rivals = [(record.claims[address], name) for name, record in live.items() if address in record.claims]
        if holder := next((name for name, peer in peers.items() if peer.has_just_held(address)), ""):
            self._last_holders[address] = holder
            if now >= self._doubts_until:
                self._peer_held_at[address] = now
        claim = self._claims.get(address)
        if claim is None:
            able = (name for name in names if name == self._name or (name in live and address in live[name].standby))
            if not rivals and next(able, None) == self._name:
                terms = (peer.record.claims.get(address, 0) for peer in peers.values())
                self._claims[address] = _Claim(max(terms, default=0) + 1)
        elif rivals and max(rivals) > (claim.term, self._name):
            self._release(address, f"{max(rivals)[1]} has taken over")
        elif claim.held_since is None and self._stored.claims.get(address) == claim.term:
            claim.silent_since = min(claim.silent_since, now)
            was_held = now - self._peer_held_at.get(address, -math.inf) < OVERLAP_SECONDS
            if was_held or address in self._leaving_until or claim.is_unopposed(now):
                self._hold(address, now)

    def _hold(self, address: str, now: float) -> None:
        self._leaving_until.pop(address, None)
        claim = self._claims[address]
        claim.held_since = now
        claim.rival = ""
        name = self._last_holders.pop(address, "")
        if name in self._peers and self._peers[name].record.holds(address):
            self.reasons[address] = f"it is taken over from {name}, whose Lease has expired"
        else:
            self.reasons[address] = f"{name} has given it up" if name else "no other host holds it"

    def _release(self, address: str, reason: str) -> None:
        del self._claims[address]
        self.reasons[address] = reason

    def on_answer(self, address: str, hardware: str, now: float) -> None:
        """Process an ARP packet that another host sent from this address."""
        if address in self._heard_at:
            self._heard_at[address] = now
        self.on_demand(address, now)
        if (claim := self._claims.get(address)) is None:
            return
        claim.silent_since = max(claim.silent_since, now)
        claim.is_probed = False
        if claim.held_since is None or now - claim.held_since > OVERLAP_SECONDS:
            if not claim.rival:
                claim.announce_at = now
            claim.rival = hardware
            claim.rival_at = now

    def on_demand(self, address: str, now: float) -> None:
        """Let another host have the address, unless this host has a current Lease for it."""
        if self._leaving_until.pop(address, None) is not None:
            self.reasons[address] = "it is handed over to another host"
        if (claim := self._claims.get(address)) and self._may_have_successor(claim, now):
            self._release(address, "another host took it while this one got no response from the API")

    def _may_have_successor(self, claim: _Claim, now: float) -> bool:
        return now - self._renewed_at > OVERDUE_SECONDS or (claim.predates_outage and now < self._doubts_until)

    def answers_for(self, address: str) -> bool:
        claim = self._claims.get(address)
        return address in self._leaving_until or (claim is not None and claim.held_since is not None)

    def is_wanted(self, address: str) -> bool:
        """Whether another host may be about to take this address."""
        return bool(self._standbys(address, self._peers))

    def _is_only_candidate(self, address: str) -> bool:
        others = (self._peers.get(name) for name in self._candidates[address] if name != self._name)
        return all(peer is not None and self._is_gone(peer) for peer in others)

    def _standbys(self, address: str, names: Iterable[str]) -> list[str]:
        records = (peer.record for name in names if (peer := self._peers.get(name)) and peer.is_live)
        return [each.host for each in records if each.host and (address in each.standby or address in each.claims)]

    def step(self, now: float) -> Actions:
        """Return the actions that are due. Call this after each change, and at least every `RENEW_SECONDS`."""
        self._leaving_until = {address: end for address, end in self._leaving_until.items() if now < end}
        actions = Actions(dict.fromkeys(self._leaving_until, LIFETIME_SECONDS), probe=list(self._leaving_until))
        is_overdue = now - self._renewed_at > OVERDUE_SECONDS
        for address, claim in list(self._claims.items()):
            if claim.held_since is None and claim.is_unopposed(now) and not is_overdue:
                # Take the address now. If this waited for the next renewal, a slow API could make that renewal overdue.
                self._hold(address, now)
            if claim.held_since is None:
                if is_overdue:
                    claim.silent_since = math.inf
                elif claim.silent_since <= now:
                    actions.demand.append(address)
                    claim.is_probed = True
                continue
            confirmed_at = self._renewed_at
            if is_overdue:
                standbys = self._standbys(address, self._candidates[address])
                confirmed_at = min((self._heard_at[host] for host in standbys), default=now)
                actions.ping.update(standbys)
            if (seconds := confirmed_at + HOLD_SECONDS - now) <= 0:
                self._release(address, f"neither the API nor another candidate was heard for {HOLD_SECONDS:g} s")
                continue
            lifetime = min(math.ceil(seconds), LIFETIME_SECONDS)
            actions.lifetimes[address] = ALONE_SECONDS if self._is_only_candidate(address) else lifetime
            if now - claim.rival_at > ANNOUNCE_SECONDS + OVERLAP_SECONDS:
                claim.rival = ""
            if self._may_have_successor(claim, now):
                actions.probe.append(address)
            elif now >= claim.announce_at:
                actions.announce.append(address)
                if now - claim.held_since > OVERLAP_SECONDS:
                    actions.probe.append(address)
                    claim.announce_at = now + ANNOUNCE_SECONDS
        return actions
