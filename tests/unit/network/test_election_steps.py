"""Goal: each step of one host's election has the effect that the others rely on. Method: the host `b` gets the Leases
of its peers, ARP packets and the time as values."""

from dataclasses import replace

import pytest
from knarr.network.virtual.election import (
    ALONE_SECONDS,
    ANNOUNCE_SECONDS,
    GONE_SECONDS,
    LIFETIME_SECONDS,
    LOST_SECONDS,
    OVERLAP_SECONDS,
    RENEW_SECONDS,
    Election,
)
from knarr.network.virtual.record import Record

ADDRESS = "192.0.2.100"
STANDBY = Record("1", "192.0.2.1", frozenset({ADDRESS}), beacon="beat", hardware="aa")
HOLDER = replace(STANDBY, standby=frozenset(), claims={ADDRESS: 1})


class Host:
    def __init__(self, candidates="ba"):
        self.election = Election("b", "own")
        self.election.set_candidates({ADDRESS: candidates}, 0)
        self.now = 0.0

    @property
    def record(self):
        return self.election.record("", "192.0.2.2", "bb")

    @property
    def holds(self):
        return self.election.answers_for(ADDRESS)

    def run(self, seconds=RENEW_SECONDS, beats=("beat",), has_api=True, **peers):
        """Returns the last actions."""
        for _ in range(round(seconds / RENEW_SECONDS)):
            self.now += RENEW_SECONDS
            if has_api:
                self.election.on_renewed(self.record, peers, beats, self.now)
            actions = self.election.step(self.now)
        return actions


def holder(**peers):
    host = Host()
    host.run(3 + OVERLAP_SECONDS, **peers)
    assert host.holds
    return host


@pytest.mark.parametrize(
    ("peer", "claims"),
    [(STANDBY, False), (replace(STANDBY, standby=frozenset()), True), (replace(STANDBY, stopped=True), True)],
)
def test_an_earlier_candidate_comes_first_only_if_it_can_take_the_address(peer, claims):
    host = Host("ab")
    host.run(a=peer)
    assert bool(host.record.claims) == claims and not host.holds


def test_a_claim_is_probed_only_once_it_is_stored():
    host = Host("b")
    assert not host.run().demand
    host.election.on_renewed(Record(), {}, (), host.now)
    assert not host.election.step(host.now).demand
    assert host.run().demand == [ADDRESS] and host.record.pending == {ADDRESS}


def test_the_new_term_exceeds_that_of_every_lease():
    host = Host("acb")
    host.run(a=replace(HOLDER, stopped=True), c=replace(HOLDER, stopped=True, claims={ADDRESS: 7}))
    assert host.record.claims == {ADDRESS: 8}


def test_the_highest_of_several_claims_wins():
    host = Host("bac")
    host.run(3)
    host.run(a=HOLDER)
    assert host.holds
    host.run(a=HOLDER, c=replace(HOLDER, claims={ADDRESS: 2}))
    assert not host.holds and host.election.reasons[ADDRESS] == "c has taken over"


@pytest.mark.parametrize(
    ("last", "is_immediate"), [(HOLDER, True), (replace(HOLDER, pending=frozenset({ADDRESS})), False)]
)
def test_an_address_that_a_peer_has_just_held_needs_no_probe(last, is_immediate):
    host = Host()
    host.run(a=last)
    host.run(1, a=replace(STANDBY, nonce="2", standby=frozenset()))
    assert host.holds == is_immediate
    host.run(1, a=STANDBY)
    assert host.election.reasons[ADDRESS] == ("a has given it up" if is_immediate else "no other host holds it")


def test_a_lease_that_never_changed_proves_no_holder():
    host = Host()
    host.run(4, beats=(), a=HOLDER)
    assert host.record.claims and not host.holds and host.election.lost == {"a"}


def test_a_silent_peer_is_asked_for_writes_then_lost_and_at_last_disregarded():
    host, earlier_release = holder(a=STANDBY), replace(STANDBY, nonce="2", beacon="")
    assert not host.record.missed and not host.election.owes_writes() and host.election.is_wanted(ADDRESS)
    host.run(1, beats=[""], a=earlier_release)
    assert host.record.missed == {"a"} and host.election.owes_writes() and not host.election.lost
    actions = host.run(2, beats=[""], a=earlier_release)
    assert host.election.lost == {"a"} and not host.election.is_wanted(ADDRESS)
    assert (actions.lifetimes[ADDRESS], host.election.listeners(), host.election.has_peers()) == (
        LIFETIME_SECONDS,
        ["aa"],
        True,
    )
    actions = host.run(GONE_SECONDS, a=earlier_release)
    assert (actions.lifetimes[ADDRESS], host.election.listeners(), host.election.has_peers()) == (
        ALONE_SECONDS,
        [],
        False,
    )
    assert not host.election.owes_writes()
    host.run(LOST_SECONDS - 1)
    assert host.election.lost == {"a"}
    assert host.run(1).lifetimes[ADDRESS] == LIFETIME_SECONDS and not host.election.lost


def test_one_live_peer_among_gone_ones_counts():
    host = Host("bac")
    actions = host.run(GONE_SECONDS + 1, a=replace(STANDBY, missed=frozenset("b")), c=replace(STANDBY, beacon="silent"))
    assert host.election.has_peers() and actions.lifetimes[ADDRESS] == LIFETIME_SECONDS
    host.run(a=replace(STANDBY, missed=frozenset("b")), c=STANDBY)
    assert host.election.owes_writes()


@pytest.mark.parametrize(
    ("peer", "is_wanted"),
    [
        (STANDBY, True),
        (HOLDER, True),
        (replace(STANDBY, host=""), False),
        (replace(STANDBY, standby=frozenset()), False),
    ],
)
def test_a_peer_wants_an_address_that_it_could_take_or_claims(peer, is_wanted):
    host = Host()
    host.run(a=peer)
    assert host.election.is_wanted(ADDRESS) == is_wanted


def test_a_holder_announces_rarely_but_at_once_against_a_new_rival():
    host = holder(a=STANDBY)
    assert not host.run(a=STANDBY).announce
    for announces in ([ADDRESS], []):
        host.election.on_answer(ADDRESS, "rival", host.now)
        actions = host.run(a=STANDBY)
        assert actions.announce == actions.probe == announces and host.record.conflicts == {ADDRESS: "rival"}
    host.run(ANNOUNCE_SECONDS + OVERLAP_SECONDS, a=STANDBY)
    assert host.holds and not host.record.conflicts


def test_the_previous_holder_is_no_rival_while_it_may_still_answer():
    host = Host("b")
    assert not host.run(3).probe
    host.election.on_answer(ADDRESS, "previous", host.now)
    assert not host.record.conflicts


def test_without_the_api_a_holder_needs_to_hear_all_standbys():
    host, second = Host("bac"), replace(STANDBY, host="192.0.2.3")
    host.run(3, a=STANDBY, c=second)
    actions = host.run(3, has_api=False)
    assert (actions.ping, actions.lifetimes) == ({STANDBY.host, second.host}, {ADDRESS: 1})
    host.election.on_answer(STANDBY.host, "a", host.now)
    assert not host.run(1, has_api=False).lifetimes and not host.holds


@pytest.mark.parametrize(("seconds", "yields"), [(RENEW_SECONDS, True), (OVERLAP_SECONDS + 1, False)])
def test_just_after_an_outage_a_demand_counts_for_more_than_the_leases(seconds, yields):
    host = holder()
    host.run(5, has_api=False)
    host.run(seconds)
    host.election.on_demand(ADDRESS, host.now)
    assert host.holds != yields


def test_a_claim_does_not_ripen_during_an_outage():
    host = Host("b")
    host.run(1)
    host.now += 2
    assert not host.run(has_api=False).demand and not host.holds
    assert host.run().demand == [ADDRESS] and not host.holds


@pytest.mark.parametrize("seconds", [1, 3])
def test_a_former_candidate_answers_a_little_longer_only_if_it_held_the_address(seconds):
    host = Host("b")
    host.run(seconds)
    host.election.set_candidates({}, host.now)
    assert host.run().probe == [ADDRESS] * (seconds == 3)
    host.election.on_demand(ADDRESS, host.now)
    assert not host.holds


def test_an_adopted_address_is_held_without_a_probe_and_then_no_longer_leaving():
    host = Host("b")
    host.election.adopt([ADDRESS], host.now)
    assert not host.run(1).probe and host.record.holds(ADDRESS)
