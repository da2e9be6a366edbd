"""Goal: users can manage Jobs and CronJobs with kubectl. Method: hollow nodes, on which annotations say how pods
end."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.clusters import eventually
from tests.support.targets import Target

NAMESPACE = "kubectl-jobs"


@pytest.fixture(scope="module")
def jobs(target: Target) -> Iterator[Target]:
    target.namespace(NAMESPACE)
    yield target
    target.drop(NAMESPACE)


def template(code: int = 0) -> dict[str, Any]:
    return {
        "metadata": {"annotations": {"knarr.dev/exit-code": str(code), "knarr.dev/exit-after": "0.2"}},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "knarr.dev/busybox:1"}]},
    }


def job(name: str, code: int = 0, **spec: Any) -> str:
    body = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}}
    return json.dumps(body | {"spec": {"template": template(code)} | spec})


def ok(target: Target, *arguments: str, stdin: str | None = None) -> str:
    return target.ok("-n", NAMESPACE, *arguments, stdin=stdin)


def test_a_job_completes(jobs: Target) -> None:
    said = ok(jobs, "apply", "-f", "-", stdin=job("done", completions=3, parallelism=2, completionMode="Indexed"))
    assert said == "job.batch/done created\n"
    assert "condition met" in ok(jobs, "wait", "--for=condition=complete", "--timeout=120s", "job/done")
    header, row = ok(jobs, "get", "jobs").splitlines()
    assert header.split() == ["NAME", "STATUS", "COMPLETIONS", "DURATION", "AGE"]
    assert row.split()[:3] == ["done", "Complete", "3/3"]
    assert ok(jobs, "get", "job", "done", "-o", "jsonpath={.status.completedIndexes} {.status.succeeded}") == "0-2 3"
    assert ok(jobs, "get", "jobs", "--field-selector=status.successful=3", "-o", "name") == "job.batch/done\n"
    eventually(lambda: "Job completed" in ok(jobs, "describe", "job", "done"))
    assert "Completed Indexes:  0-2" in ok(jobs, "describe", "job", "done")
    assert ok(jobs, "delete", "job", "done").startswith('job.batch "done" deleted')
    eventually(lambda: not ok(jobs, "get", "pods", "-l", "batch.kubernetes.io/job-name=done", "-o", "name"))


def test_a_job_fails(jobs: Target) -> None:
    ok(jobs, "apply", "-f", "-", stdin=job("broken", 3, backoffLimit=0))
    ok(jobs, "wait", "--for=condition=failed", "--timeout=120s", "job/broken")
    assert ok(jobs, "get", "job", "broken", "--no-headers").split()[:3] == ["broken", "Failed", "0/1"]
    eventually(lambda: "BackoffLimitExceeded" in ok(jobs, "describe", "job", "broken"))
    assert ok(jobs, "get", "pods", "--no-headers").split()[2] == "Error"


def test_a_created_job_runs_until_it_is_suspended(jobs: Target) -> None:
    """Without the annotation, a hollow pod keeps running."""
    assert (
        ok(jobs, "create", "job", "plain", "--image=knarr.dev/busybox:1", "--", "true") == "job.batch/plain created\n"
    )
    eventually(lambda: ok(jobs, "get", "job", "plain", "-o", "jsonpath={.status.ready}") == "1")
    ok(jobs, "patch", "job", "plain", "--type=merge", "-p", '{"spec":{"suspend":true}}')
    ok(jobs, "wait", "--for=condition=suspended", "--timeout=120s", "job/plain")
    assert ok(jobs, "get", "job", "plain", "--no-headers").split()[1] == "Suspended"
    eventually(lambda: not ok(jobs, "get", "pods", "-l", "job-name=plain", "-o", "name"))


def test_jobs_of_a_cronjob(jobs: Target) -> None:
    """One created by hand, and those of the schedule."""
    spec = {"schedule": "0 0 1 1 *", "timeZone": "UTC", "jobTemplate": {"spec": {"template": template()}}}
    spec |= {"successfulJobsHistoryLimit": 1000}  # or the Jobs that are examined below could be deleted
    body = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": spec}
    ok(jobs, "apply", "-f", "-", stdin=json.dumps(body))
    assert ok(jobs, "create", "job", "now", "--from=cronjob/report") == "job.batch/now created\n"
    ok(jobs, "wait", "--for=condition=complete", "--timeout=120s", "job/now")
    header, row = ok(jobs, "get", "cj").splitlines()
    assert header.split("  ")[0] == "NAME" and "TIMEZONE" in header and "LAST SCHEDULE" in header
    assert row.startswith("report") and "0 0 1 1 *" in row and "<none>" in row
    ok(jobs, "patch", "cj", "report", "--type=merge", "-p", '{"spec":{"schedule":"@every 1s"}}')
    eventually(lambda: "job.batch/report-" in ok(jobs, "get", "jobs", "-o", "name"))
    ok(jobs, "patch", "cj", "report", "--type=merge", "-p", '{"spec":{"suspend":true}}')
    made = next(name for name in ok(jobs, "get", "jobs", "-o", "name").split() if "/report-" in name)
    ok(jobs, "wait", "--for=condition=complete", "--timeout=120s", made)
    eventually(lambda: ok(jobs, "get", "cj", "report", "-o", "jsonpath={.status.lastScheduleTime}"))
    listed = ok(jobs, "get", "jobs,cj", "-o", "name")
    assert "job.batch/now" in listed and "cronjob.batch/report" in listed
    ok(jobs, "delete", "cronjob", "report")
    eventually(lambda: "report-" not in ok(jobs, "get", "jobs", "-o", "name"))


def test_what_a_deletion_leaves_open_is_told(jobs: Target) -> None:
    path = f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs"
    jobs.post(path, json.loads(job("left", suspend=True)))
    answer = jobs.http("DELETE", f"{path}/left")
    assert answer.code == 200 and "child pods are preserved by default" in answer.warnings[0]
