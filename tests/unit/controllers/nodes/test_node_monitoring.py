"""Goal: a silent node is detected in time. Method: the plans for given views."""

import math
from collections.abc import Callable
from datetime import timedelta
from types import SimpleNamespace

import pytest
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import (
    LEASES,
    NODES,
)
from knarr.controllers.nodes import _silence, node_lifecycle

from tests.unit.controllers.support import World
from tests.unit.controllers.views import meta


class Monitored:
    """Two nodes, of which n2 always renews its Lease. Only woken keys and due timers are reconciled."""

    def __init__(self) -> None:
        self.world, self.second = World(node_lifecycle.CONTROLLER), 0
        self.timers: dict[str, float] = dict.fromkeys(node_lifecycle.CONTROLLER.initial, 0)
        self.reconciled: set[str] = set()
        for name in ("n1", "n2"):
            self.report(name)
            self.renew(name)

    def _node_time(self) -> str:
        return f"2030-01-01T00:{self.second // 60:02}:{self.second % 60:02}Z"

    def report(self, name: str) -> None:
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": self._node_time()}
        metadata = {"name": name, "creationTimestamp": "2025-01-01T00:00:00Z"}
        self.world.put(NODES, {"metadata": metadata, "status": {"conditions": [ready]}})

    def renew(self, name: str) -> None:
        self.world.put(LEASES, meta(name, "kube-node-lease") | {"spec": {"renewTime": self._node_time()}})

    def seconds_until_lost(self, limit: int, heartbeat: Callable[[str], None] = lambda name: None) -> int | None:
        for second in range(1, limit + 1):
            self.second += 1
            self.world.now += timedelta(seconds=1)
            if second % 10 == 0:
                self.renew("n2")
                heartbeat("n1")
            for key in {key for _, key in self.world.told()} | {
                k for k, at in self.timers.items() if at <= self.second
            }:
                self.reconciled.add(key)
                plan = self.world.step("node-lifecycle", key)
                self.timers[key] = self.second + (plan.requeue_after or math.inf)
                if plan.writes:
                    assert key == "/n1"
                    return second
        return None


@pytest.mark.parametrize("healthy_seconds", [0, 100])
def test_only_a_silent_node_is_reconciled_and_it_is_lost_after_its_grace_period(healthy_seconds: int) -> None:
    nodes = Monitored()
    assert nodes.seconds_until_lost(healthy_seconds, nodes.renew) is None
    assert nodes.reconciled <= {"/"}
    assert nodes.seconds_until_lost(100) in range(50, 57)
    assert nodes.reconciled == {"/", "/n1"}


def test_a_late_node_loses_its_timer_once_it_renews_again() -> None:
    nodes = Monitored()
    assert nodes.seconds_until_lost(39) is None
    assert nodes.timers["/n1"] < math.inf
    assert nodes.seconds_until_lost(60, nodes.renew) is None
    assert nodes.timers["/n1"] == math.inf
    assert nodes.seconds_until_lost(100) in range(50, 57)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_status_reports_keep_a_node_without_renewals_ready(is_deleted: bool) -> None:
    nodes = Monitored()
    if is_deleted:
        nodes.world.remove(LEASES, "kube-node-lease", "n1")
    assert nodes.seconds_until_lost(200, nodes.report) is None
    assert nodes.seconds_until_lost(100) in range(50, 57)


def test_a_new_leader_loses_a_node_in_time_whose_last_heartbeat_was_a_status_report() -> None:
    nodes = Monitored()
    nodes.second = 40
    nodes.report("n1")
    nodes.renew("n2")
    assert nodes.seconds_until_lost(100) in range(50, 57)


@pytest.mark.parametrize("fault", ["stall", "errors"])
def test_nodes_get_a_whole_grace_period_after_an_outage_of_the_server(fault, monkeypatch) -> None:
    nodes = Monitored()
    assert nodes.seconds_until_lost(39) is None
    respond = nodes.world.respond

    def respond_late(question):
        nodes.world.now += timedelta(seconds=20)
        return respond(question)

    with monkeypatch.context() as patch:
        patch.setattr(nodes.world, "respond", respond_late if fault == "stall" else lambda _: ConnectionFailed("down"))
        nodes.world.step("node-lifecycle", "/")
    assert nodes.seconds_until_lost(100) in range(50, 57)


@pytest.mark.parametrize("first_keys", [[], ["/"]])
def test_a_late_node_gets_a_whole_grace_period_after_a_pause_of_the_master(first_keys, monkeypatch) -> None:
    nodes = Monitored()
    monkeypatch.setattr(_silence, "time", SimpleNamespace(monotonic=nodes.world.now.timestamp))
    assert nodes.seconds_until_lost(39) is None
    nodes.world.now += timedelta(seconds=60)
    monkeypatch.setattr(_silence, "time", SimpleNamespace(monotonic=nodes.world.now.timestamp))
    assert not any(nodes.world.step("node-lifecycle", key).writes for key in (*first_keys, "/n1"))
    assert nodes.seconds_until_lost(100) in range(50, 62)


def test_a_jump_of_the_masters_clock_loses_no_node() -> None:
    nodes = Monitored()
    assert nodes.seconds_until_lost(60, nodes.renew) is None
    nodes.world.now += timedelta(hours=1)
    assert nodes.seconds_until_lost(60, nodes.renew) is None


@pytest.mark.parametrize("fault", ["stalled watch", "no response"])
def test_a_node_is_not_lost_unless_the_server_confirms_its_lease(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    w = World(node_lifecycle.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
    lease = w.put(LEASES, meta("n1", "kube-node-lease") | {"spec": {"renewTime": "2026-01-01T00:00:00.000000Z"}})
    for _ in range(10):
        w.step("node-lifecycle", "/")
    w.settle()
    w.now += timedelta(seconds=60)
    assert w.plan("node-lifecycle", "/n1").writes
    if fault == "stalled watch":
        w.stalled.add(LEASES)
        w.put(LEASES, lease | {"spec": {"renewTime": "2026-01-01T00:00:55.000000Z"}})
    else:
        monkeypatch.setattr(w, "respond", lambda question: ConnectionFailed("down"))
    plan = w.plan("node-lifecycle", "/n1")
    assert not plan.writes and plan.requeue_after
