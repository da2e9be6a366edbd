"""Valid and invalid Jobs and CronJobs, which extend the table in `cases`. A Job's status has its own rules, so there
are cases for it too."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Change = Callable[..., Object]

UID = "00000000-0000-4000-8000-000000000000"  # replaces every uid in recorded responses
START, END, LATER = "2026-01-01T00:00:00Z", "2026-01-01T00:01:00Z", "2026-01-01T00:02:00Z"


def job() -> Object:
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "j", "namespace": "default"},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i:1"}]}}},
    }


def cronjob() -> Object:
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": "c", "namespace": "default"},
        "spec": {"schedule": "*/5 * * * *", "jobTemplate": {"spec": job()["spec"]}},
    }


def jobs(change: Change) -> Iterator[tuple[str, Object]]:
    plain = job()
    indexed = change(plain, spec__completionMode="Indexed", spec__completions=5, spec__parallelism=2)
    yield "plain", plain
    yield "labels of its pods", change(plain, spec__template__metadata={"labels": {"a": "b"}})
    yield (
        "labels of its own",
        change(plain, metadata__labels={"a": "b"}, spec__template__metadata={"labels": {"a": "b"}}),
    )
    yield "work queue", change(plain, spec__parallelism=3)
    yield "completions", change(plain, spec__completions=3)
    yield "indexed", indexed
    yield "back-off by index", change(indexed, spec__backoffLimitPerIndex=1, spec__maxFailedIndexes=2)
    yield "managed by", change(plain, spec__managedBy="example.com/other")
    yield "suspended", change(plain, spec__suspend=True, spec__ttlSecondsAfterFinished=0, spec__activeDeadlineSeconds=1)
    yield "status given", change(plain, status={"succeeded": 3})
    yield (
        "manual selector",
        change(
            plain,
            spec__manualSelector=True,
            spec__selector={"matchLabels": {"a": "b"}},
            spec__template__metadata={"labels": {"a": "b"}},
        ),
    )
    yield "manual selector missing", change(plain, spec__manualSelector=True)
    yield (
        "manual selector of others",
        change(
            plain,
            spec__manualSelector=True,
            spec__selector={"matchLabels": {"a": "c"}},
            spec__template__metadata={"labels": {"a": "b"}},
        ),
    )
    yield "selector given", change(plain, spec__selector={"matchLabels": {"a": "b"}})
    yield (
        "labels taken",
        change(
            plain, spec__template__metadata={"labels": {"job-name": "x", "batch.kubernetes.io/controller-uid": "y"}}
        ),
    )
    yield "always", change(plain, spec__template__spec__restartPolicy="Always")
    yield "policy unknown", change(plain, spec__template__spec__restartPolicy="Sometimes")
    yield "no policy", change(plain, spec__template__spec={"containers": [{"name": "c", "image": "i"}]})
    yield (
        "negative",
        change(
            plain,
            spec__parallelism=-1,
            spec__completions=-1,
            spec__activeDeadlineSeconds=-1,
            spec__backoffLimit=-1,
            spec__ttlSecondsAfterFinished=-1,
        ),
    )
    yield "mode", change(plain, spec__completionMode="Other")
    yield "indexed without completions", change(plain, spec__completionMode="Indexed", spec__parallelism=100_001)
    yield "by index, not indexed", change(plain, spec__backoffLimitPerIndex=1, spec__maxFailedIndexes=1)
    yield "failed indexes alone", change(indexed, spec__maxFailedIndexes=9)
    yield (
        "many indexes",
        change(indexed, spec__completions=100_001, spec__parallelism=10_001, spec__backoffLimitPerIndex=1),
    )
    yield (
        "many failed indexes",
        change(indexed, spec__completions=200_000, spec__backoffLimitPerIndex=1, spec__maxFailedIndexes=100_001),
    )
    yield "many indexes, warned of", change(indexed, spec__completions=100_001, spec__parallelism=10_001)
    yield "host name too long", change(indexed, metadata__name="j" * 62, spec__completions=11)
    yield "name with a dot", change(plain, metadata__name="a.b")
    for given in ("", "x", "/x", "X/y", "a.b/c d", "a.b/" + "c" * 64):
        yield f"managed by {given[:9]!r}", change(plain, spec__managedBy=given)
    yield "replacement", change(plain, spec__podReplacementPolicy="Never")
    yield from policies(change, plain, indexed)


def policies(change: Change, plain: Object, indexed: Object) -> Iterator[tuple[str, Object]]:
    codes = {"operator": "In", "values": [1, 42]}
    patterns = [{"type": "DisruptionTarget"}]

    def failing(*rules: Object, of: Object = plain, **more: Any) -> Object:
        return change(of, spec__podFailurePolicy={"rules": list(rules)}, **more)

    yield (
        "failure policy",
        failing({"action": "FailJob", "onExitCodes": codes}, {"action": "Ignore", "onPodConditions": patterns}),
    )
    yield (
        "failure policy on failure",
        failing({"action": "Count", "onExitCodes": codes}, spec__template__spec__restartPolicy="OnFailure"),
    )
    yield (
        "failure policy and replacement",
        failing({"action": "Count", "onExitCodes": codes}, spec__podReplacementPolicy="TerminatingOrFailed"),
    )
    yield "failure policy by index", failing({"action": "FailIndex", "onExitCodes": codes})
    yield (
        "failure policy by index, indexed",
        failing({"action": "FailIndex", "onExitCodes": codes}, of=indexed, spec__backoffLimitPerIndex=0),
    )
    yield "failure actions", failing({"action": "", "onExitCodes": codes}, {"action": "Other", "onExitCodes": codes})
    yield (
        "failure of both and neither",
        failing({"action": "Count", "onExitCodes": codes, "onPodConditions": patterns}, {"action": "Count"}),
    )
    yield (
        "failure conditions",
        failing(
            {
                "action": "Count",
                "onPodConditions": [{"type": "a b", "status": "Perhaps"}, {"type": "A", "status": "Unknown"}],
            }
        ),
    )
    yield "failure rules", failing(*[{"action": "Count", "onPodConditions": patterns * 21}] * 21)
    for name, bad in (
        ("operator", {"operator": "Is", "values": [1]}),
        ("no operator", {"operator": "", "values": [1]}),
        ("container", {"containerName": "d", "operator": "In", "values": [1]}),
        ("zero", {"operator": "In", "values": [0, 1]}),
        ("order", {"operator": "NotIn", "values": [3, 1, 1]}),
        ("none", {"operator": "In", "values": []}),
        ("many", {"operator": "NotIn", "values": list(range(256))}),
    ):
        yield f"exit codes: {name}", failing({"action": "FailJob", "onExitCodes": bad})

    def succeeding(*rules: Object, of: Object = indexed) -> Object:
        return change(of, spec__successPolicy={"rules": list(rules)})

    yield "success policy", succeeding({"succeededIndexes": "0,2-4", "succeededCount": 2})
    yield "success policy, not indexed", succeeding({"succeededCount": 1}, of=plain)
    yield "success without rules", succeeding()
    yield "success of nothing", succeeding({})
    yield "success rules", succeeding(*[{"succeededCount": 1}] * 21)
    yield (
        "success counts",
        succeeding({"succeededCount": 6}, {"succeededCount": -1}, {"succeededIndexes": "1-2", "succeededCount": 3}),
    )
    for given in ("5", "x", "2-1", "1,1", "1-2-3", "0-9", ""):
        yield f"success indexes {given!r}", succeeding({"succeededIndexes": given})


def cronjobs(change: Change) -> Iterator[tuple[str, Object]]:
    plain = cronjob()
    yield "plain", plain
    yield (
        "all",
        change(
            plain,
            spec__timeZone="Europe/Berlin",
            spec__concurrencyPolicy="Forbid",
            spec__suspend=True,
            spec__startingDeadlineSeconds=0,
            spec__successfulJobsHistoryLimit=0,
            spec__failedJobsHistoryLimit=0,
        ),
    )
    yield (
        "template's metadata",
        change(plain, spec__jobTemplate__metadata={"labels": {"a": "b"}, "annotations": {"c": "d"}}),
    )
    for schedule in (
        "@hourly",
        "@every 1h30m",
        "0 0 1-5/2 JAN,mar ?",
        "",
        "* * * *",
        "60 * * * *",
        "* * 0 * *",
        "5-1 * * * *",
        "1-2-3 * * * *",
        "*/0 * * * *",
        "*/1/2 * * * *",
        "x * * * *",
        "@often",
        "@every x",
        "@every 5",
        "TZ=UTC 0 * * * *",
        "CRON_TZ=Mars/Base 0 * * * *",
    ):
        yield f"schedule {schedule!r}", change(plain, spec__schedule=schedule)
    for zone in (
        "UTC",
        "Etc/GMT+5",
        "",
        "Local",
        "LOCAL",
        "Mars/Base",
        "Europe/../UTC",
        "/UTC",
        "Europe//Berlin",
        "europe/berlin",
        "-x",
        "America/ArgentinaAndMore",
    ):
        yield f"time zone {zone!r}", change(plain, spec__timeZone=zone)
    yield "policy", change(plain, spec__concurrencyPolicy="Perhaps")
    yield (
        "negative",
        change(
            plain,
            spec__startingDeadlineSeconds=-1,
            spec__successfulJobsHistoryLimit=-1,
            spec__failedJobsHistoryLimit=-1,
        ),
    )
    yield (
        "selector",
        change(
            plain,
            spec__jobTemplate__spec__selector={"matchLabels": {"a": "b"}},
            spec__jobTemplate__spec__manualSelector=True,
        ),
    )
    yield (
        "template",
        change(
            plain,
            spec__jobTemplate__spec__template__spec__restartPolicy="Always",
            spec__jobTemplate__spec__completions=-1,
        ),
    )
    yield "long name", change(plain, metadata__name="c" * 53)
    yield "name with a dot", change(plain, metadata__name="a.b")
    yield (
        "warned of",
        change(plain, spec__jobTemplate__spec__template__spec__nodeSelector={"beta.kubernetes.io/os": "linux"}),
    )


def batch(change: Change) -> Iterator[tuple[str, Object]]:
    for name, given in jobs(change):
        yield f"job: {name}", given
    for name, given in cronjobs(change):
        yield f"cronjob: {name}", given


def batch_updates(change: Change) -> Iterator[tuple[str, Object, dict[str, Any]]]:
    plain, sleeping = job(), change(job(), spec__suspend=True)
    indexed = change(plain, spec__completionMode="Indexed", spec__completions=5, spec__parallelism=5)
    policy = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [1]}}]}
    success = {"rules": [{"succeededCount": 1}]}
    yield "job: parallelism", plain, {"spec__parallelism": 3, "spec__backoffLimit": 2, "spec__suspend": True}
    yield "job: completions", plain, {"spec__completions": 3}
    yield "job: scaled", indexed, {"spec__completions": 3, "spec__parallelism": 3}
    yield "job: completions alone", indexed, {"spec__completions": 3}
    yield "job: mode", plain, {"spec__completionMode": "Indexed"}
    yield "job: selector", plain, {"spec__selector": {"matchLabels": {"a": "b"}}}
    yield "job: labels gone", plain, {"metadata__labels": {}}
    yield "job: managed by", change(plain, spec__managedBy="a.b/c"), {"spec__managedBy": "a.b/d"}
    yield (
        "job: failure policy",
        change(plain, spec__podFailurePolicy=policy),
        {"spec__podFailurePolicy__rules__0__action": "Ignore"},
    )
    yield (
        "job: success policy",
        change(indexed, spec__successPolicy=success),
        {"spec__successPolicy__rules__0__succeededCount": 2},
    )
    yield "job: limit by index", change(indexed, spec__backoffLimitPerIndex=1), {"spec__backoffLimitPerIndex": 2}
    yield (
        "job: scheduling while suspended",
        sleeping,
        {
            "spec__template__spec__nodeSelector": {"a": "b"},
            "spec__template__metadata__annotations": {"a": "b"},
            "spec__template__spec__tolerations": [{"key": "a", "operator": "Exists"}],
        },
    )
    yield "cronjob: schedule", cronjob(), {"spec__schedule": "0 0 * * *", "spec__suspend": True}
    yield "cronjob: zone", change(cronjob(), spec__timeZone="UTC"), {"spec__timeZone": "Mars/Base"}
    yield "cronjob: template", cronjob(), {"spec__jobTemplate__spec__template__spec__containers__0__image": "other"}


def condition(*kinds: str) -> list[Object]:
    return [{"type": kind, "status": "True", "lastProbeTime": START, "lastTransitionTime": START} for kind in kinds]


def batch_statuses(change: Change) -> Iterator[tuple[str, Object, Object, Object]]:
    """A name, a Job, its current status and the new one. The Job belongs to another controller, so that none
    interferes."""
    plain = change(job(), spec__managedBy="example.com/other")
    indexed = change(
        plain, spec__completionMode="Indexed", spec__completions=5, spec__parallelism=2, spec__backoffLimitPerIndex=1
    )
    begun = {"startTime": START, "active": 1, "ready": 1}
    done = {
        "startTime": START,
        "completionTime": END,
        "succeeded": 1,
        "conditions": condition("SuccessCriteriaMet", "Complete"),
    }
    failed = {"startTime": START, "failed": 1, "conditions": condition("FailureTarget", "Failed")}
    yield "begins", plain, {}, begun
    yield "ends", plain, begun, done
    yield "fails", plain, begun, failed
    yield "negative", plain, {}, {"active": -1, "succeeded": -1, "failed": -1, "ready": -1, "terminating": -1}
    yield "uncounted", plain, {}, {"uncountedTerminatedPods": {"succeeded": ["a", "", "a"], "failed": ["a"]}}
    yield (
        "both ends",
        plain,
        begun,
        {**done, "conditions": condition("SuccessCriteriaMet", "Complete", "FailureTarget", "Failed")},
    )
    yield (
        "ends bare",
        plain,
        begun,
        {
            "active": 1,
            "terminating": 1,
            "uncountedTerminatedPods": {"failed": ["a"]},
            "conditions": condition("Complete"),
        },
    )
    yield "fails bare", plain, begun, {"startTime": START, "conditions": condition("Failed")}
    yield "completed before its end", plain, begun, {"startTime": START, "completionTime": END}
    yield "completed before its start", plain, begun, {**done, "startTime": LATER}
    yield "goes on", plain, done, begun
    yield "other end", plain, done, {**done, "completionTime": LATER}
    yield "fewer", plain, {**begun, "succeeded": 2, "failed": 2}, {**begun, "succeeded": 1, "failed": 1}
    yield "start gone", plain, begun, {"active": 1}
    yield "more ready than active", plain, begun, {**begun, "ready": 2}
    yield "criteria gone", plain, {**begun, "conditions": condition("SuccessCriteriaMet")}, begun
    yield (
        "criteria and failure",
        plain,
        begun,
        {**begun, "conditions": condition("SuccessCriteriaMet", "FailureTarget")},
    )
    yield "indexes of none", plain, begun, {**begun, "completedIndexes": "0", "failedIndexes": "1"}
    yield "indexes", indexed, begun, {**begun, "succeeded": 2, "completedIndexes": "0,2", "failedIndexes": "1,3-4"}
    yield "indexes overlap", indexed, begun, {**begun, "completedIndexes": "0,2-4", "failedIndexes": "1,3"}
    yield "indexes beyond", indexed, begun, {**begun, "completedIndexes": "5", "failedIndexes": "x"}
