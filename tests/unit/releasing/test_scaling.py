"""Goal: a release that only changes the replicas has a gate too. Method: a control plane with hollow nodes."""

from knarr.conventions.release_gate import GATE
from knarr.kits.objects import annotations_of
from knarr.sdk.sync import SyncClient

from tests.support.polling import eventually
from tests.unit.releasing import atomic

cluster = atomic.cluster
client = atomic.client


def test_an_added_replica_must_pass_the_gate(client: SyncClient) -> None:
    web = atomic.web(1)
    for count in (1, 2):
        web["spec"]["replicas"] = count
        client.apply([web], atomic=True, watch=0)
    assert sorted(GATE in annotations_of(each) for each in client.list("pods")) == [False, True]
    eventually(lambda: GATE not in annotations_of(client.get("deployment/web")))
