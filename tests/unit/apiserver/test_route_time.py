"""Goal: only ordinary users wait for their share of the routes' CPU time. Method: a share that any work uses up."""

from unittest.mock import Mock

import pytest
from knarr.apiserver import shares
from knarr.apiserver.http import User


@pytest.mark.parametrize(("group", "waits"), [("team", 1), ("system:masters", 0), ("system:nodes", 0)])
def test_the_accounts_of_a_busy_namespace_wait(group: str, waits: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.kits.cpu_share.BURST_CPU_SECONDS", 0)
    monkeypatch.setattr(shares, "CORES_PER_USER", 1e-9)
    monkeypatch.setattr(shares, "time", clock := Mock())
    route_time = shares.RouteCpuLimiter()
    for account in ("a:first", "b:first", "a:second"):
        with route_time.turn(User(f"system:serviceaccount:{account}", groups=(group,))):
            sum(range(1000))
    assert clock.sleep.call_count == waits
