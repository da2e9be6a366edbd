"""The policies that end a Job early. Source: kubernetes `pkg/controller/job/pod_failure_policy.go`,
`success_policy.go`."""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.controllers.workloads._job import indexes
from knarr.controllers.workloads._job.indexes import Intervals
from knarr.controllers.workloads._job.pods import PodFailure

_ACTIONS: Final = ("Count", "FailIndex", "FailJob", "Ignore")


class FailurePolicyResult(NamedTuple):
    """The result of matching a failed pod against the Job's podFailurePolicy."""

    action: str = ""
    counted: bool = True  # the failure counts towards the back-off limits
    message: str = ""  # why the whole Job fails


def match_failure_policy(policy: Object | None, pod: PodFailure) -> FailurePolicyResult:
    """Match a failed pod against a podFailurePolicy.

    The first matching rule decides. If no rule matches, the pod counts as failed. A rule is skipped if its action or
    operator comes from a later API level.
    """
    conditions = pod.conditions or [{"type": "DisruptionTarget", "status": pod.disrupted}]
    for number, rule in enumerate((policy or {}).get("rules") or ()):
        action = rule["action"]
        if action not in _ACTIONS:
            continue
        if rule.get("onExitCodes"):
            ended = _match_exit_code(rule["onExitCodes"], (*(pod.containers or ()), *(pod.init_containers or ())))
            if ended is None:
                continue
            name, code = ended
            what = f"Container {name} for pod {pod.namespace}/{pod.name} failed with exit code {code}"
        else:
            condition = _match_condition(rule.get("onPodConditions") or (), conditions)
            if condition is None:
                continue
            what = f"Pod {pod.namespace}/{pod.name} has condition {condition}"
        message = f"{what} matching {action} rule at index {number}" if action == "FailJob" else ""
        return FailurePolicyResult(action, action != "Ignore", message)
    return FailurePolicyResult()


def _match_exit_code(requirement: Object, statuses: Iterable[Object]) -> tuple[str, int] | None:
    """The name and exit code of the first failed container that matches a rule."""
    if requirement["operator"] not in ("In", "NotIn"):
        return None
    name, wanted = requirement.get("containerName"), requirement["operator"] == "In"
    for status in statuses:
        code = ((status.get("state") or {}).get("terminated") or {}).get("exitCode", 0)
        if code and name in (None, status["name"]) and (code in requirement["values"]) == wanted:
            return status["name"], code
    return None


def _match_condition(patterns: Iterable[Object], conditions: Iterable[Object]) -> str | None:
    wanted = {(pattern["type"], pattern.get("status", "True")) for pattern in patterns}
    return next((each["type"] for each in conditions if (each["type"], each["status"]) in wanted), None)


def match_success_policy(policy: dict[str, Any] | None, completions: int, succeeded: Intervals) -> str:
    """Why an indexed Job has succeeded although not all of its indexes have; "" if it has not."""
    if not succeeded:
        return ""
    for number, rule in enumerate((policy or {}).get("rules") or ()):
        count = rule.get("succeededCount")
        if rule.get("succeededIndexes") is not None:
            wanted = indexes.parse(rule["succeededIndexes"], completions)
            reached = indexes.count_common(wanted, succeeded)
            met = bool(wanted) and (
                reached == indexes.count_indexes(wanted) or (count is not None and reached >= count)
            )
        else:
            met = count is not None and indexes.count_indexes(succeeded) >= count
        if met:
            return f"Matched rules at index {number}"
    return ""
