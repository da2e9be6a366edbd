"""Goal: a restart of the agent keeps a pod's status. Method: compute it again with nothing observed."""

from knarr.agent.observed import Observed, Rejection
from knarr.agent.status import Host, pod_status


def test_a_rejected_pod_keeps_its_status() -> None:
    pod, host = {"metadata": {}, "spec": {"containers": [{"name": "c"}]}}, Host(("10.0.0.1",), "containerd")
    rejected = pod_status(pod, Observed(rejection=Rejection("OutOfpods", "full")), host, 1.0)
    assert pod_status(pod | {"status": rejected}, Observed(), host, 2.0) == rejected
