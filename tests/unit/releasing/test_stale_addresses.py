"""Goal: a proxy's answer proves nothing while a pod whose address it may have kept still runs. Method: given pods."""

from types import SimpleNamespace

import pytest
from knarr.releasing import stale_addresses
from knarr.releasing.attempts import Answer
from knarr.releasing.change import Options
from knarr.releasing.rollouts import Rollout

WEB, PROXY = ({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}} for name in ("web", "proxy"))


def pod(state, **metadata):
    return {"metadata": metadata, "spec": {}, "status": {"containerStatuses": [{"state": {state: {"startedAt": "x"}}}]}}


RUNNING = pod("running")
STOPPING = pod("running", deletionTimestamp="2027-01-01T00:00:00Z")
STOPPED = pod("terminated", deletionTimestamp="2027-01-01T00:00:00Z")


@pytest.mark.parametrize(
    ("new_pods", "old_pods", "expected"),
    [([RUNNING], [STOPPING], True), ([RUNNING, STOPPING], [], True), ([RUNNING], [STOPPED], False)],
    ids=["of-the-earlier-template", "of-the-template-that-is-back", "stopped"],
)
def test_a_stopping_pod_may_hide_a_stale_address(monkeypatch, new_pods, old_pods, expected):
    monkeypatch.setattr(stale_addresses, "read_rollout", lambda *_: Rollout(WEB, new_pods, old_pods))
    change = SimpleNamespace(clients=lambda: [PROXY], must_follow=lambda *_: False)
    probes = SimpleNamespace(trials_before=lambda _: [SimpleNamespace(inside=Answer("open", 200))])
    addresses = stale_addresses.StaleAddresses(None, change, Options(), None, probes)
    addresses.begin([WEB], "now")
    assert addresses.old_pod_may_hide_fault == expected
