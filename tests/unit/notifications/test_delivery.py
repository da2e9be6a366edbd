"""Goal: each message arrives once, whichever receiver or master fails. Method: the real checks in virtual time."""

import dataclasses
import errno
from pathlib import Path

import pytest
from knarr.conventions.faults import is_lasting
from knarr.notifications import incidents, ledger, state
from knarr.notifications.ledger import Ledger, Message
from knarr.notifications.transport import ReceiverGone
from knarr.status.delivery_status import COMMAND, URL

from tests.unit.notifications.simulation import HOUR, MINUTE, FakeReceiver, Simulation, deployment, entries_of, finding

CRASH = finding("ContainerExited", deployment("web"))
BEGINS, ENDS = ["FAULT ContainerExited: Deployment shop/web"], ["RESOLVED ContainerExited: Deployment shop/web"]


def lasting_reasons(cluster: Simulation) -> list[str]:
    return [each.reason for each in cluster.delivery_faults() if is_lasting(each)]


def test_a_dead_receiver_is_a_fault_and_stops_the_heartbeat_without_any_message() -> None:
    cluster = Simulation()
    cluster.receiver.is_down = True
    cluster.masters[0].heartbeats = 0
    cluster.run(90)
    assert lasting_reasons(cluster) == ["NotificationsFailing"]
    cluster.run(HOUR)
    assert cluster.masters[0].heartbeats == 0
    cluster.receiver.is_down = False
    assert cluster.run(HOUR) == [
        ["FAULT NotificationsFailing: Node m1, notify-url"],
        ["RESOLVED NotificationsFailing: Node m1, notify-url"],
    ]
    assert 60 < cluster.masters[0].heartbeats <= 90


def test_a_receiver_that_is_gone_stays_a_fault_and_is_rarely_tried() -> None:
    attempts = []

    def fail(*_: object) -> None:
        attempts.append(None)
        raise ReceiverGone("it responds with 404 Not Found")

    cluster = Simulation()
    cluster.receiver.send = cluster.receiver.probe = fail
    cluster.run(90)
    assert lasting_reasons(cluster) == ["NotificationsFailing"]
    cluster.run(12 * HOUR)
    assert lasting_reasons(cluster) == ["NotificationsFailing"] and 5 < len(attempts) < 20
    del cluster.receiver.send, cluster.receiver.probe
    assert cluster.run(7 * HOUR)[-1] == ["RESOLVED NotificationsFailing: Node m1, notify-url"]


def test_a_failing_heartbeat_is_reported_within_three_minutes() -> None:
    cluster = Simulation()
    cluster.masters[0].is_monitored = False
    assert cluster.run(3 * MINUTE) == [["FAULT HeartbeatFailing: Node m1, heartbeat-url"]]


def test_a_brief_failure_delays_a_message_and_is_no_fault() -> None:
    cluster = Simulation(masters=3)
    cluster.receiver.rejects = True
    while not cluster.delivery_faults():
        cluster.show(CRASH, seconds=1)
    cluster.receiver.rejects = False
    assert cluster.run(HOUR) == [BEGINS]


def test_undelivered_messages_survive_a_restart_and_keep_their_order() -> None:
    cluster = Simulation()
    cluster.receiver.rejects = True
    cluster.show(CRASH)
    cluster.show()
    cluster.masters[0].restart()
    cluster.receiver.rejects = False
    assert [each for each in cluster.run(HOUR) if "Notifications" not in each[0]] == [BEGINS, ENDS]


def test_a_failing_receiver_makes_the_other_repeat_nothing() -> None:
    cluster, command = Simulation(), FakeReceiver(rejects=True)
    cluster.masters[0].receivers[COMMAND] = command
    assert cluster.show(CRASH, seconds=HOUR) == [BEGINS, ["FAULT NotificationsFailing: Node m1, notify-command"]]
    command.rejects = False
    assert cluster.run(HOUR) == [["RESOLVED NotificationsFailing: Node m1, notify-command"]]
    assert command.texts == cluster.receiver.texts


def test_a_full_outbox_counts_what_it_drops() -> None:
    kept = Ledger()
    for number in range(ledger.MESSAGES_MAX + 7):
        kept = ledger.enqueue(kept, Message(str(number), ""), "m1")
    assert len(kept.outbox) == ledger.MESSAGES_MAX
    assert (kept.outbox[0].title, kept.outbox[0].dropped) == ("7", 7)


def test_checks_that_have_stalled_are_a_fault() -> None:
    cluster = Simulation()
    cluster.masters[0].due_at += HOUR
    cluster.run(5 * MINUTE)
    assert lasting_reasons(cluster) == ["NotifierStalled"]


def test_one_of_three_masters_sends_and_each_has_a_heartbeat(monkeypatch) -> None:
    monkeypatch.setattr(incidents, "REMINDER_SECONDS", HOUR)
    cluster = Simulation(masters=3)
    assert cluster.show(CRASH, seconds=90 * MINUTE) + cluster.show() == [
        BEGINS,
        [BEGINS[0].replace("FAULT", "STILL")],
        ENDS,
    ]
    assert all(each.startswith("knarr on m1:") for each in cluster.receiver.texts)
    assert all(each.heartbeats > 120 for each in cluster.masters)


def test_the_end_is_sent_although_the_sender_dies_right_after_the_start() -> None:
    cluster = Simulation(masters=3)
    while not cluster.show(CRASH, seconds=1):
        pass
    cluster.masters[0].is_running = False
    assert cluster.run(HOUR) == []
    assert cluster.show() == [ENDS]
    cluster.masters[0].restart()
    assert cluster.run(HOUR) == []


def test_a_master_that_returns_ends_what_another_has_reported() -> None:
    cluster = Simulation(masters=3)
    cluster.masters[0].is_running = False
    assert cluster.show(CRASH) == [BEGINS]
    cluster.masters[0].restart()
    assert cluster.run(HOUR) + cluster.show() == [ENDS]
    assert [each[:11] for each in cluster.receiver.texts] == ["knarr on m2", "knarr on m1"]


@pytest.mark.parametrize("defect", [{"is_serving": False}, {"hangs": True}, {"receivers": {}}], ids=str)
def test_a_master_that_cannot_report_leaves_it_to_the_next(defect) -> None:
    cluster = Simulation(masters=3)
    vars(cluster.masters[0]).update(defect)
    assert cluster.show(CRASH) + cluster.show() == [BEGINS, ENDS]
    assert all(each.startswith("knarr on m2:") for each in cluster.receiver.texts)


def test_a_master_with_a_wrong_url_silences_nobody_and_stays_a_fault_until_it_works() -> None:
    cluster, own = Simulation(masters=3), FakeReceiver(rejects=True)
    cluster.masters[0].receivers = {URL: own}
    assert cluster.show(CRASH, seconds=HOUR) == [BEGINS, ["FAULT NotificationsFailing: Node m1, notify-url"]]
    own.rejects = False
    assert cluster.run(HOUR) == []
    assert own.texts[0].startswith("knarr on m1: its notify-url works again")
    assert [entries_of(each) for each in own.texts[1:]] == [["RESOLVED NotificationsFailing: Node m1, notify-url"]]


def test_both_sides_of_a_partition_report_and_one_sends_the_end() -> None:
    cluster = Simulation(masters=3)
    cluster.masters[0].is_cut_off = True
    assert cluster.show(CRASH) == [BEGINS, BEGINS]
    cluster.masters[0].is_cut_off = False
    assert cluster.run(HOUR) + cluster.show() == [ENDS]


def test_the_ledger_is_written_only_when_it_changes(tmp_path: Path) -> None:
    path, cluster = tmp_path / "notifications.json", Simulation()
    state.save_ledger(path, cluster.masters[0].saved)
    assert not path.exists()
    cluster.show(CRASH, seconds=10 * MINUTE)
    state.save_ledger(path, first := cluster.masters[0].saved)
    cluster.run(30 * MINUTE)
    state.save_ledger(path, cluster.masters[0].saved)
    assert state.read_ledger(path) == first != cluster.masters[0].saved
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_ledger_that_could_not_be_written_is_written_later(tmp_path: Path, monkeypatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "full")

    path, kept = tmp_path / "notifications.json", ledger.enqueue(Ledger(), Message("title", ""), "m1")
    with monkeypatch.context() as patch:
        patch.setattr(state, "write_private", fail)
        state.save_ledger(path, kept)
    state.save_ledger(path, kept)
    assert state.read_ledger(path) == kept


@pytest.mark.parametrize("content", [b"", b"[]", b"\xff", b'{"incidents": [1], "outbox": [], "serials": {}}'])
def test_the_owner_is_told_of_a_damaged_ledger_but_not_of_a_first_start(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "ledger"
    assert not any(dataclasses.astuple(state.first_state("m1", "m1.a", path).ledger))
    path.write_bytes(content)
    ledger = state.first_state("m1", "m1.a", path).ledger
    assert not ledger.incidents and "has lost its record of reported faults" in ledger.outbox[0].title
    state.save_ledger(path, ledger)
    assert state.read_ledger(path) == ledger
