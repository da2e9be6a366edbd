"""Goal: a real server accepts all writes of the device controllers from their own accounts.

Method: they run apart from a cluster, with the roles that its server creates. The test acts as scheduler and node.
"""

from knarr import Cluster

from tests.peers.differential.devices import rule
from tests.support.polling import eventually
from tests.unit.controllers.devices.device_world import GENERATED, allocated, consumer, pod, template
from tests.unit.controllers.workloads.test_restart_and_rollback_server import running_apart

NAMES = ("device_taint_eviction", "resource_claim", "resource_claim_template")


def test_a_claim_is_created_reserved_and_freed_after_an_eviction(monkeypatch):
    monkeypatch.setattr("knarr.controllers.devices._rule_status._PERIOD_SECONDS", 1)
    with Cluster(controllers=("serviceaccount",)) as cluster, running_apart(cluster, NAMES):
        api = cluster.client
        api.create(template())
        web = api.create(pod(GENERATED, nodeName="n1"))
        api.wait(web, lambda found: found["status"].get("resourceClaimStatuses"))
        (made,) = api.list("resourceclaims")
        made = api.update(allocated(api.update(allocated(made))), subresource="status")
        api.wait(made, lambda found: found["status"].get("reservedFor") == [consumer(web)])

        broken = api.create(rule(taint={"key": "broken", "effect": "NoExecute"}, deviceSelector={"pool": "p"}))
        evicted = api.wait(web, lambda found: found["metadata"].get("deletionTimestamp"))
        assert "DeletionByDeviceTaintManager" in [each.get("reason") for each in evicted["status"]["conditions"]]
        api.delete(web, grace_period=0)
        assert not api.wait(made, lambda found: not found["metadata"].get("finalizers"))["status"]

        api.wait(broken, lambda found: found.get("status"))
        done = "1 pod evicted since starting the controller."
        api.wait(broken, lambda found: found["status"]["conditions"][0]["message"] == done)

        job = api.create(pod(GENERATED, name="job", nodeName="n1"))
        eventually(lambda: len(api.list("resourceclaims")) == 2)
        api.patch(job, {"status": {"phase": "Succeeded"}}, subresource="status")
        eventually(lambda: len(api.list("resourceclaims")) == 1)
