"""Goal: `why` explains what nodes and other schedulers report about devices. Method: objects from memory."""

import pytest
from knarr.client.resources import PODS

from tests.unit.diagnosis.fake_api import TIME, FakeApi, container, pod, stored


def finding_of(*objects):
    (finding,) = FakeApi(objects).why(PODS, "p").findings
    return finding


def test_a_runtime_without_cdi_is_named():
    message = "RuntimeLacksCDI: the device a.b/c=d needs CDI, which containerd 1.6.20 lacks or has disabled"
    finding = finding_of(pod(state={"waiting": {"reason": "CreateContainerConfigError", "message": message}}))
    assert "containerd 1.6.20" in finding.evidence[0] and "CDI" in finding.hint


def test_a_driver_that_does_not_prepare_is_named():
    report = {"reason": "FailedPrepareDynamicResources", "message": "DRA driver a.b is not registered"}
    event = stored("Event", "e", involvedObject={"uid": "Pod-p"}, lastTimestamp=TIME, **report)
    finding = finding_of(pod(state={"waiting": {"reason": "ContainerCreating"}}), event)
    assert finding.reason == "DeviceNotPrepared" and "a.b is not registered" in finding.evidence[0]


def test_the_verdict_of_kube_scheduler_is_not_taken_for_one_about_volumes():
    waiting = pod()
    del waiting["spec"]["nodeName"]
    verdict = {"message": "0/1 nodes are available: 1 cannot allocate all claims. still not schedulable"}
    waiting["status"] = {"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False"} | verdict]}
    assert finding_of(waiting).reason == "DeviceUnavailable"


def test_an_unhealthy_device_is_a_warning():
    running = pod()
    devices = [{"resourceID": "a", "health": "Healthy"}, {"resourceID": "b", "health": "Unhealthy", "message": "hot"}]
    running["status"]["containerStatuses"][0]["allocatedResourcesStatus"] = [{"name": "claim:c", "resources": devices}]
    (finding,) = FakeApi([running]).why().findings
    assert (finding.severity, *finding.evidence) == ("warning", "device b of pod p: hot")


@pytest.mark.parametrize("field", ["containers", "initContainers"])
def test_a_request_that_the_claim_lacks_is_named(field):
    def findings(request, *target):
        user = container(resources={"claims": [{"name": "gpu", "request": request}]})
        running = pod(resourceClaims=[{"name": "gpu", "resourceClaimName": "shared"}], **{field: [user]})
        claim = stored("ResourceClaim", "shared", {"devices": {"requests": [{"name": "main"}, {"name": "spare"}]}})
        return FakeApi([running, claim]).why(*target).findings

    for target in ((), (PODS, "p")):
        assert not findings("main", *target) and not findings("", *target)
        (finding,) = findings("mian", *target)
        assert finding.reason == "UnknownDeviceRequest" and "mian" in finding.message
        assert "main, spare" in finding.evidence[0]
