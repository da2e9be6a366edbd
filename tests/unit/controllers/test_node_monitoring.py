"""Goal: a silent node is detected in time. Method: the plans for given views."""

from __future__ import annotations

from datetime import timedelta

import pytest
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import (
    LEASES,
    NODES,
)
from knarr.controllers.nodes import node_lifecycle

from tests.unit.controllers.support import World
from tests.unit.controllers.views import meta


def test_a_node_that_is_seldom_looked_at_is_missed_in_time() -> None:
    """It renews its Lease every 10 s for 43 s and dies: 50 s later it is Unknown, though it had only three checks."""
    w = World(node_lifecycle.CONTROLLER)
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z"}
    w.put(NODES, {"metadata": {"name": "n1"}, "spec": {}, "status": {"conditions": [ready]}})

    def renew(seconds: int) -> None:
        at = f"2030-01-01T00:00:{seconds:02}.000000Z"  # by another clock
        w.put(LEASES, meta("n1", "kube-node-lease") | {"spec": {"renewTime": at}})

    def look() -> float:
        plan = w.step("node-lifecycle", "/n1")
        assert plan.writes == []
        return plan.requeue_after or 0.0

    renew(3)
    for renewed in (33, 43):
        assert look() == pytest.approx(30.0)
        w.now += timedelta(seconds=30)
        renew(renewed)
    assert look() == pytest.approx(30.0)
    w.now += timedelta(seconds=30.1)
    assert w.step("node-lifecycle", "/n1").writes


@pytest.mark.parametrize("fault", ["stalled watch", "no response"])
def test_a_node_is_not_lost_unless_the_server_confirms_its_lease(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    w = World(node_lifecycle.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
    lease = w.put(LEASES, meta("n1", "kube-node-lease") | {"spec": {"renewTime": "2026-01-01T00:00:00.000000Z"}})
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
