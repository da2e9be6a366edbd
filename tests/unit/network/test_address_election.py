"""Goal: one host answers for a virtual address, and another within five seconds of a fault. Idle hosts write
nothing, and slow ones keep their address. Method: three elections with different simulated clocks, a dict as the API,
and a link that delivers ARP and beats at once."""

import random
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

import pytest
from knarr.network.virtual.election import GONE_SECONDS, RENEW_SECONDS, Election
from knarr.network.virtual.record import ANNOTATION, Record, parse_record

ADDRESS, NAMES, TICK = "10.0.0.200", ("a", "b", "c"), 0.05
KERNEL_DELAY = 1.0  # The kernel checks lifetimes at most once a second.


@dataclass
class Host:
    name: str
    address: str
    election: Election
    skew: float
    due: float
    expires: float = 0.0
    runs: bool = True
    has_api: bool = True
    has_link: bool = True
    stopped: bool = False
    candidates: tuple[str, ...] = NAMES  # as far as it knows
    switch: int = 0  # ARP reaches the hosts at the same one.
    is_earlier_release: bool = False  # It writes in each renewal, and knows no beats.
    beats: set[str] = field(default_factory=set)
    renews_at: float = 0.0


class Network:
    def __init__(self, seed: int, names: tuple[str, ...] = NAMES, earlier_releases: int = 0) -> None:
        self.random = draw = random.Random(seed)
        self.now, self.api_down_until, self.has_squatter = 0.0, 0.0, False
        self.leases: dict[str, Record] = {}
        self.writes, self.response_seconds, self.beat_loss = 0, 0.0, 0.0
        self.hosts = [
            Host(name, f"10.0.0.{at}", Election(name, name), draw.uniform(0, 1e6), draw.random(), candidates=names)
            for at, name in enumerate(names, 1)
        ]
        for host in draw.sample(self.hosts, earlier_releases):
            host.is_earlier_release = True

    def run(self, seconds: float) -> Iterator[list[Host]]:
        """Yields the hosts that have the address, at each tick."""
        for _ in range(int(seconds / TICK)):
            self.now += TICK
            for host in self.hosts:
                if host.runs and host.due <= self.now:
                    self.turn(host)
            yield [each for each in self.hosts if each.expires > self.now]

    def holder_after(self, seconds: float) -> Host:
        (holder,) = list(self.run(seconds))[-1]
        return holder

    def renew(self, host: Host, now: float) -> None:
        election = host.election
        record = election.record(str(now), host.address, host.name, host.stopped)
        must_write = host.is_earlier_release or election.owes_writes() or not election.is_stored(record)
        if must_write:
            self.writes += 1
            without_beats = replace(record, beacon="", hardware="", missed=frozenset())
            self.leases[host.name] = without_beats if host.is_earlier_release else record
        peers = {name: self.leases[name] for name in self.leases.keys() & set(host.candidates) - {host.name}}
        election.on_renewed(record if must_write else self.leases[host.name], peers, host.beats, now)
        host.beats = set()
        for other in self.hosts:
            is_heard = other.has_link and other.switch == host.switch and self.random.random() >= self.beat_loss
            if is_heard and other.name in election.listeners() and not host.is_earlier_release:
                other.beats.add(record.beacon)
        has_changed = not election.is_stored(election.record("", host.address, host.name, host.stopped))
        if has_changed or (election.owes_writes() and not must_write):
            host.due = self.now

    def turn(self, host: Host) -> None:
        election, now = host.election, self.now + host.skew
        host.due = self.now + RENEW_SECONDS
        election.set_candidates({} if host.stopped else {ADDRESS: host.candidates}, now)
        if host.has_api and host.has_link and self.now >= max(self.api_down_until, host.renews_at):
            host.renews_at = self.now + self.response_seconds
            self.renew(host, now)
        actions = election.step(now)
        host.expires = self.now + actions.lifetimes[ADDRESS] + KERNEL_DELAY if actions.lifetimes else 0.0
        asked = {*actions.demand, *actions.probe, *actions.ping}
        if self.has_squatter and ADDRESS in asked:
            election.on_answer(ADDRESS, "squatter", now)
        neighbours = (each for each in self.hosts if each is not host and each.switch == host.switch)
        for other in (each for each in neighbours if each.has_link and host.has_link):
            for address in asked & {other.address, ADDRESS if other.expires > self.now else ""}:
                election.on_answer(address, other.name, now)
            if other.runs and actions.announce:
                other.election.on_answer(ADDRESS, host.name, self.now + other.skew)
            if other.runs and actions.demand:
                other.election.on_demand(ADDRESS, self.now + other.skew)


@pytest.mark.parametrize("earlier_releases", [0, 1])
@pytest.mark.parametrize("fault", ["runs", "has_api", "has_link"])
def test_one_other_host_answers_within_five_seconds_also_if_the_leader_is_lost(
    fault: str, earlier_releases: int
) -> None:
    for seed in range(30):
        network = Network(seed, earlier_releases=earlier_releases)
        lost = network.holder_after(8 + network.random.random())
        setattr(lost, fault, False)
        network.api_down_until = network.now + network.random.choice((0, 1, 2))
        successor = network.holder_after(5)
        assert successor is not lost and successor.election.lost == {lost.name}, seed
        setattr(lost, fault, True)
        assert all(holders == [successor] for holders in network.run(8)), seed
        assert not successor.election.lost


@pytest.mark.parametrize("names", [NAMES, NAMES[:1]])
@pytest.mark.parametrize("seconds", [2, 60])
def test_an_outage_of_the_api_does_not_move_the_address(names: tuple[str, ...], seconds: int) -> None:
    for seed in range(10):
        network = Network(seed, names)
        holder = network.holder_after(8)
        network.api_down_until = network.now + seconds
        assert all(holders == [holder] for holders in network.run(seconds + 8)), seed


def test_idle_hosts_write_nothing_even_after_one_has_died() -> None:
    for seed in range(10):
        network = Network(seed)
        for _ in range(2):
            holder = network.holder_after(8)
            network.writes = 0
            assert network.holder_after(30) is holder and not network.writes, seed
            holder.runs = False


@pytest.mark.parametrize(("earlier_releases", "beat_loss"), [(1, 0), (2, 0), (0, 0.5), (0, 1)])
def test_without_beats_writes_keep_a_host_alive(earlier_releases: int, beat_loss: float) -> None:
    for seed in range(10):
        network = Network(seed, earlier_releases=earlier_releases)
        holder = network.holder_after(8 + network.random.random())
        network.beat_loss = beat_loss
        for holders in network.run(30):
            assert holders == [holder] and not any(each.election.lost for each in network.hosts), seed


@pytest.mark.parametrize("names", [NAMES, NAMES[:1]])
def test_an_address_gets_a_holder_and_keeps_it_although_the_api_is_slow(names: tuple[str, ...]) -> None:
    for seed in range(10):
        network = Network(seed, names)
        network.response_seconds = 2.4
        holder = network.holder_after(20)
        assert all(holders == [holder] for holders in network.run(30)), seed


@pytest.mark.parametrize("names", [NAMES, NAMES[:1]], ids=["the others are gone", "there is no other"])
def test_the_only_candidate_keeps_the_address_while_it_is_frozen(names: tuple[str, ...]) -> None:
    network = Network(0, names)
    holder = network.holder_after(8)
    for host in network.hosts:
        host.runs = host is holder
    network.holder_after(GONE_SECONDS * 1.2)
    holder.runs = False
    assert all(network.run(50))
    holder.runs = True
    assert all(network.run(10))


def test_an_address_of_the_previous_process_is_kept_during_a_slow_start_unless_it_has_a_holder() -> None:
    network = Network(0, NAMES[:1])
    restarted = network.holder_after(8)
    network.api_down_until = network.now + 10
    restarted.election = Election(restarted.name, "next")
    restarted.election.adopt([ADDRESS], network.now + restarted.skew)
    assert all(network.run(20))

    network = Network(0)
    holder = network.holder_after(8)
    late = next(each for each in network.hosts if each is not holder)
    late.election.adopt([ADDRESS], network.now + late.skew)
    assert network.holder_after(1.5) is holder


def test_each_change_of_the_holder_has_its_reason() -> None:
    network = Network(0)
    first = network.holder_after(8)
    assert first.election.reasons[ADDRESS] == "no other host holds it"
    first.has_link = False
    second = network.holder_after(8)
    assert "neither the API nor another candidate" in first.election.reasons[ADDRESS]
    assert f"taken over from {first.name}" in second.election.reasons[ADDRESS]
    second.stopped = True
    assert network.holder_after(3).election.reasons[ADDRESS] == f"{second.name} has given it up"
    assert "handed over to" in second.election.reasons[ADDRESS]


@pytest.mark.parametrize("switch", [0, 1], ids=["from the API", "from the subnet"])
def test_candidates_that_were_cut_off_together_yield_before_they_learn_of_their_successor(switch: int) -> None:
    for seed in range(20):
        network = Network(seed)
        a, b, successor = network.hosts
        a.candidates = b.candidates = ("a", "b")
        successor.candidates, successor.runs = ("c",), False
        holder = network.holder_after(8)
        a.has_api = b.has_api = False
        a.switch = b.switch = switch
        assert network.holder_after(50) is holder
        successor.runs = True
        assert list(network.run(5))[-1] == [holder] * switch + [successor]
        a.has_api = b.has_api = True
        a.switch = b.switch = 0
        assert network.holder_after(1.5) is successor, seed
        assert all(holders == [successor] for holders in network.run(20)), seed


def test_a_planned_stop_leaves_no_gap() -> None:
    for seed in range(20):
        network = Network(seed)
        leaving = network.holder_after(8)
        leaving.stopped = True
        assert all(network.run(2)) and network.holder_after(TICK) is not leaving, seed


def test_an_address_in_use_is_reported_and_taken_only_when_it_is_free() -> None:
    network = Network(0)
    network.has_squatter = True
    assert not any(network.run(20))
    assert {ADDRESS: "squatter"} in [each.conflicts for each in network.leases.values()]
    network.has_squatter = False
    assert not network.leases[network.holder_after(3).name].conflicts


def test_a_lease_from_a_snapshot_does_not_replace_the_probe() -> None:
    original, copy = Network(0), Network(1)
    holder = original.holder_after(8)
    copy.leases, copy.has_squatter = dict(original.leases), True
    for host in copy.hosts:
        host.runs = host.name != holder.name
    assert not any(copy.run(20))


def test_after_random_faults_no_client_hears_two_hosts_for_five_seconds() -> None:
    for seed in range(40):
        network, since = Network(seed, earlier_releases=seed % 2), 0.0
        for _ in range(30):
            fault = network.random.choice(("runs", "has_api", "has_link"))
            setattr(network.random.choice(network.hosts), fault, network.random.random() < 0.7)
            for holders in network.run(network.random.uniform(0, 6)):
                since = since if sum(each.has_link for each in holders) > 1 else network.now
                assert network.now - since < 5, seed
        for host in network.hosts:
            host.runs = host.has_api = host.has_link = True
        network.holder_after(5)


def test_a_record_survives_its_lease_and_a_malformed_one_is_ignored() -> None:
    record = Record("1", "10.0.0.1", frozenset({"10.0.0.201"}), {ADDRESS: 2})
    record = replace(record, beacon="b", hardware="020000000001", missed=frozenset({"c"}))
    texts = (record.encode(), "", "[]", "{}", record.encode().replace("10.0.0.1", "x"))
    assert [parse_record({"metadata": {"annotations": {ANNOTATION: each}}}) for each in texts] == [record, *[None] * 4]


def test_a_record_of_an_earlier_release_needs_writes() -> None:
    text = '{"nonce":"1","host":"10.0.0.1","standby":[],"claims":{},"pending":[],"conflicts":{},"stopped":false}'
    record = parse_record({"metadata": {"annotations": {ANNOTATION: text}}})
    assert record is not None and record.needs_writes_of("a")
