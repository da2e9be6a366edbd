"""Goal: a running master records its group, stops when it must not serve, and hands over before a planned stop.
Method: a fake store and gateway, with the threads' loops run step by step."""

import dataclasses
import json
import os
import shutil
import signal
import threading
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest
from knarr.cluster import store_guard
from knarr.cluster.api import group_record
from knarr.cluster.api.group_record import Group, GroupRecord
from knarr.cluster.roles import group_watch, server_handover
from knarr.cluster.roles.group_watch import GroupWatch
from knarr.cluster.supervision import handover
from knarr.errors import StatusError

from tests.unit.cluster.host_fakes import (
    ETCD,
    FIRST,
    SECOND,
    SEGMENT,
    A,
    B,
    C,
    Overlay,
    failing,
    member_of,
    members,
    refused,
    write_files,
)
from tests.unit.cluster.roles.threads import Stop, idle, inline_thread

NOTIFY = f"POST {group_watch.GROUP}"


class Store:
    def __init__(self, group=FIRST, *names):
        self.state = {"member": 1, "applied": 60, "serves": True, "removed": False, "alone": False}
        self.id = group.id
        self.names = names

    def standing(self):
        return dict(self.state)

    def members(self):
        return self.id, members(*self.names)["members"]

    def save(self, path):
        write_files(path.parent, {path.name: b"", f"../store/snap-{1:016x}.snap": b""})


@pytest.fixture
def watch(monkeypatch):
    """Runs one of the two threads through some steps. Returns the watch, with its `gateway` and `stop`."""

    def run(config, store, *steps, thread="knarr-record"):
        def only_one(name, **options):
            return inline_thread(**options) if name == thread else inline_thread(idle)

        monkeypatch.setattr(group_watch, "threading", Overlay(threading, Thread=only_one))
        (config.paths.store / "lock").touch()
        gateway, stop = Mock(), Stop(*steps)
        made = GroupWatch(config, store, gateway, stop)
        made.gateway, made.stop = gateway, stop
        made.start()
        return made

    return run


def test_a_start_announces_and_records_the_stores_group(tmp_path, watch):
    config = member_of(tmp_path, C, applied=900)
    (config.paths.store / store_guard.RESCUE_MARKER).touch()
    made = watch(config, Store(Group("07"), "a", "b"))
    assert group_record.read(config) == GroupRecord(Group("07"), 1, 60, A, {"a": A, "b": B})
    assert made.gateway.mock_calls == [call.set_group("07/0/0/1")] and not store_guard.is_rescued(config)
    assert group_record.read_label(config.paths.store) == Group("07")


@pytest.mark.parametrize("rewritten", [{}, {"installation": "1/id"}], ids=["without the field", "at another level"])
def test_the_installation_is_new_only_after_another_release_has_run(tmp_path, watch, rewritten):
    config = member_of(tmp_path, C)
    first, again = (watch(config, Store(Group("07"), "a", "b")).installation for _ in range(2))
    saved = json.loads(config.paths.group.read_text())
    assert saved.pop("installation") == first == again
    config.paths.group.write_text(json.dumps(saved | rewritten))
    assert watch(config, Store(Group("07"), "a", "b")).installation not in (first, "", "1/id")


@pytest.mark.parametrize(
    ("settings", "known", "listed", "recorded"),
    [({}, "ab", "ac", "ab"), ({}, "", "bc", ""), ({}, "", "ac", "ac"), (ETCD, "ab", "ac", "abc")],
)
def test_a_lagging_store_does_not_make_a_master_forget_others(tmp_path, watch, settings, known, listed, recorded):
    config = member_of(tmp_path, **settings)
    group_record.write(config, GroupRecord(FIRST, 1, 900, masters=dict.fromkeys(known, B)))
    store = Store(FIRST, *listed)
    store.state["serves"] = False
    watch(config, store, idle)
    record = group_record.read(config)
    assert "".join(record.masters) == recorded and record.applied == 900


@pytest.mark.parametrize(
    ("change", "message"), [({"removed": True}, "was removed"), ({"lostEntry": 70}, "lacks entry 70")]
)
def test_a_removed_or_rolled_back_master_stops_for_good(tmp_path, watch, change, message):
    config = member_of(tmp_path, B)
    store = Store()
    made = watch(config, store, lambda: store.state.update(change))
    made.finish()
    with refused(message):
        made.raise_if_refused()
    record = group_record.read_file(config.paths.group)
    assert (record.removed, record.applied) == (change.get("removed", False), change.get("lostEntry", 60))
    assert made.stop.was_set and made.gateway.set_ready.call_args == call("group", False)


def test_changes_of_members_and_a_failed_write_are_caught_up(tmp_path, watch, monkeypatch):
    config = member_of(tmp_path)
    store = Store(FIRST, "a")
    made = watch(config, store, idle, lambda: setattr(store, "names", "ab"))
    assert list(group_record.read(config).masters) == ["a", "b"] and not made.stop.was_set
    made.gateway.set_peers.assert_called_once_with(config.paths.pki / "ca.crt", [B])

    def fill_disk():
        store.state["applied"] = 70
        monkeypatch.setattr(group_record, "write_progress", failing(OSError()))

    store.state["alone"] = True
    watch(config, store, idle, fill_disk, idle)
    assert group_record.read(config).applied == 70


@pytest.mark.parametrize("others", ["", "b"])
@pytest.mark.parametrize("loss", ["segment", "directory", "replaced"])
def test_a_master_whose_files_vanish_stops_and_the_only_one_saves_its_data(tmp_path, watch, loss, others):
    config = member_of(tmp_path)

    def lose():
        if loss == "segment":
            (config.paths.store / SEGMENT).unlink()
        elif loss == "directory":
            shutil.rmtree(config.paths.store)
        else:
            shutil.copytree(config.paths.store.rename(tmp_path / "moved"), config.paths.store)

    made = watch(config, Store(FIRST, "a", *others), idle, lose)
    with refused("deleted or replaced while in use"):
        made.raise_if_refused()
    assert store_guard.is_rescued(config) == made.gateway.stop.called == (not others)
    assert others or (group_record.read_label(config.paths.store) == FIRST and not any(config.paths.run.iterdir()))


def test_a_deleted_data_directory_is_not_written_again(tmp_path, watch):
    config = member_of(tmp_path)
    store = Store(FIRST, "a")

    def delete(*names):
        store.state["applied"] += 1
        for name in names:
            (tmp_path / name).unlink()

    last = ("config.copy", "group.json", "progress", f"store/{SEGMENT}")
    made = watch(config, store, lambda: delete("config.json"), lambda: delete(*last))
    made.finish()
    assert not made.stop.was_set and not config.paths.group.exists()


def test_masters_of_earlier_groups_are_told_and_only_a_member_can_stop_this_one(world, tmp_path, watch):
    config = member_of(tmp_path, B, group=SECOND)
    group_record.write(config, dataclasses.replace(group_record.read(config), former=(B, C)))
    later = Group("03", 2, 2_000)
    world.add_peer(B, FIRST)
    world.add_peer(C, FIRST)
    steps = idle, lambda: (world.add_peer(B, None), world.add_peer(C, later))
    made = watch(config, Store(SECOND, "a", "b"), *steps, thread="knarr-masters")
    assert [(each.server, each.body["group"]["id"]) for each in world.api.requests] == [(B, "02"), (C, "02")]
    assert not made.stop.was_set
    world.add_peer(B, later)
    made = watch(config, Store(SECOND, "a", "b"), idle, thread="knarr-masters")
    assert made.stop.was_set and group_record.read(config).superseded_by == later


def test_a_master_that_had_lost_its_record_learns_its_groups_age(tmp_path, watch):
    config = member_of(tmp_path, group=Group("02"))
    made = watch(config, Store(SECOND, "a"))
    with pytest.raises(StatusError, match="group must have"):
        made.on_peer_group({})
    for group in (SECOND, Group("02"), Group("09", 0, SECOND.founded)):
        made.on_peer_group(dataclasses.asdict(group))
    assert group_record.read_file(config.paths.group).group == SECOND and not made.stop.was_set
    assert made.gateway.set_group.mock_calls == [call("02/0/0/1"), call("02/1/1000/1")]


@pytest.mark.parametrize(
    ("other", "leads_for", "nodes", "expected"),
    [
        ({}, 2, 3, ["step down", "pause", "pause", "drain", "drain", "pause", "drain", "pause", "drain"]),
        ({}, 99, 0, ["step down", "pause", "pause", "pause", "drain"]),
        ({}, 0, 99, ["step down", "drain", *["drain", "pause"] * 5, "drain"]),
        ({"voter": False}, 2, 3, []),
        ({"heard": False}, 2, 3, []),
    ],
)
def test_a_hand_over_passes_the_lead_and_then_the_nodes(
    world, tmp_path, monkeypatch, other, leads_for, nodes, expected
):
    """The other master falls silent after five seconds."""
    events, handlers = [], {}
    marker = tmp_path / "handover"

    def pause():
        if marker.exists():
            assert marker.stat().st_mtime > 0
            os.utime(marker, (0, 0))
            events.append("pause")
            world.clock.sleep(1)

    def listed():
        second = {"id": 2, "voter": True, "heard": world.clock.elapsed < 5} | other
        return "", [{"id": 1, "voter": True, "heard": True}, second]

    def drain():
        events.append("drain")
        return max(0, nodes + 1 - events.count("drain"))

    store = SimpleNamespace(members=listed, step_down=lambda: events.append("step down"))
    store.standing = lambda: {"member": 1, "leads": world.clock.elapsed < leads_for}
    monkeypatch.setattr(server_handover, "time", world.clock)
    monkeypatch.setattr(server_handover, "signal", Overlay(signal, signal=handlers.__setitem__))
    monkeypatch.setattr(server_handover, "threading", SimpleNamespace(Thread=inline_thread))
    stop = Stop(*[pause] * 20)
    server_handover.ServerHandover(store, SimpleNamespace(hand_over=drain), marker, stop).listen()
    assert marker.read_text() == str(os.getpid())
    shown = []
    with handover.showing_progress(marker, shown.append):
        handlers[handover.SIGNAL](0, None)
    assert ("passing the leadership to another master" in shown) == ("step down" in events and leads_for > 0)
    assert (f"handing {nodes} nodes over to the other masters" in shown) == (events.count("drain") > 1)
    assert nodes != 99 or shown[1:] == [f"nodes left to hand over: {left} of 99" for left in (97, 95)]
    assert events == expected and not marker.exists() and stop.was_set
    assert len(stop.steps) == 19 - events.count("pause")
