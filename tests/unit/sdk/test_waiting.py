"""Goal: `wait` ends as soon as the outcome is certain. Method: a control plane without controllers, in which the test
writes each status."""

import pytest
from knarr import Cluster
from knarr.client import NotFound
from knarr.sdk.client import JobFailed, WaitTimeout

from tests.support.polling import DEADLINE_SECONDS

POD_SPEC = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}
AT = "2026-01-01T00:00:00Z"


@pytest.fixture(scope="module")
def client():
    with Cluster(controllers=()) as cluster:
        client = cluster.client
        client.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}})
        client.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "ended"}, "spec": POD_SPEC})
        client.patch("pod/ended", {"status": {"phase": "Failed"}}, subresource="status")
        for name, types, times in (
            ("new", (), {}),
            ("done", ("SuccessCriteriaMet", "Complete"), {"completionTime": AT}),
            ("failed", ("FailureTarget", "Failed"), {}),
        ):
            spec = {"template": {"spec": POD_SPEC}}
            client.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
            conditions = [{"type": each, "status": "True", "reason": "Limit", "message": "reached"} for each in types]
            status = {"conditions": conditions, "startTime": AT, **times}
            client.patch(f"job/{name}", {"status": status}, subresource="status")
        yield client


@pytest.mark.parametrize(("name", "condition"), [("done", None), ("failed", "condition=Failed"), ("failed", "create")])
def test_a_job_that_has_the_condition_is_returned(client, name, condition):
    assert client.wait(f"job/{name}", condition, timeout=DEADLINE_SECONDS).metadata.name == name


@pytest.mark.parametrize(
    ("target", "condition", "error", "message"),
    [
        ("job/failed", None, JobFailed, "Job default/failed has failed: Limit: reached"),
        ("job/failed", "condition=complete=True", JobFailed, "has failed"),
        ("job/failed", "jsonpath={.status.succeeded}=1", JobFailed, "has failed: Limit: reached"),
        ("job/failed", "jsonpath={.status.completionTime}", JobFailed, "has failed: Limit: reached"),
        ("job/done", "condition=Failed", WaitTimeout, "is complete, so it will never have condition=Failed"),
        ("pod/ended", None, WaitTimeout, "has the phase Failed, so it will never have condition=Ready"),
    ],
)
def test_an_object_that_has_ended_otherwise_is_reported_at_once(client, target, condition, error, message):
    with pytest.raises(WaitTimeout, match=message) as caught:
        client.wait(target, condition, timeout=DEADLINE_SECONDS)
    assert type(caught.value) is error and caught.value.last == client.get(target)


@pytest.mark.parametrize("condition", ["jsonpath={.metadata.labels.a}", "delete", lambda _: False])
def test_a_timeout_names_the_failure_of_a_job(client, condition):
    with pytest.raises(WaitTimeout, match="within 0 s: it has failed: Limit: reached"):
        client.wait("job/failed", condition, timeout=0)


@pytest.mark.parametrize(("target", "condition"), [("job/new", None), ("job/failed", lambda _: False)])
def test_other_waits_last_until_their_timeout(client, target, condition):
    with pytest.raises(WaitTimeout, match="within 0 s"):
        client.wait(target, condition, timeout=0)


@pytest.mark.parametrize(
    ("name", "error", "message"),
    [("failed", JobFailed, "has no pod, and has failed: Limit: reached"), ("done", WaitTimeout, "has no pod any more")],
)
def test_logs_do_not_wait_for_a_pod_of_a_job_that_has_ended(client, name, error, message):
    with pytest.raises(WaitTimeout, match=message) as caught:
        list(client.logs(f"job/{name}", follow=True))
    assert type(caught.value) is error and caught.value.last.metadata.name == name


def test_the_error_for_a_missing_object_says_how_to_wait_for_it(client):
    with pytest.raises(NotFound, match=r"does not exist; .* wait for 'create' first"):
        client.wait("job/later")
