"""Parses the conditions of `wait`, in the format of `kubectl wait --for`, and builds the messages for timeouts."""

import inspect
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from knarr.client.conditions import Predicate, parse_condition
from knarr.client.dead_ends import why_cannot_start
from knarr.client.errors import InputError
from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Resource
from knarr.client.rollouts import rollout_status
from knarr.conventions.workload_kinds import ROLLOUT_KINDS

Condition = str | Callable[[Any], object]

_DEFAULT_CONDITIONS: Final = {
    "jobs.batch": "condition=Complete",
    "customresourcedefinitions.apiextensions.k8s.io": "condition=Established",
}
_WORDS: Final = ("condition=Ready", "rollout", "delete", "create", "jsonpath={.status.phase}=Running")
# The conditions that only a successful Job can meet, in lower case.
_JOB_SUCCESS: Final = re.compile(
    r"condition=(complete|successcriteriamet)$|jsonpath=\W*status\.(succeeded|completiontime|completedindexes)\b"
)


class WaitTimeout(TimeoutError):
    """The condition was not met in time. last: the last state of the object, or None."""

    def __init__(self, message: str, last: Any) -> None:
        super().__init__(message)
        self.last = last

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (str(self), self.last)


class JobFailed(WaitTimeout):
    """The Job has failed, so it will never be complete. `wait` raises this at once. last: the Job."""


def default_condition(resource: Resource) -> str:
    if has_rollouts(resource):
        return "rollout"
    return _DEFAULT_CONDITIONS.get(resource.group_resource, "condition=Ready")


def check_reachable(resource: Resource, item: Mapping[str, Any], condition: Condition, title: str) -> None:
    """Raise JobFailed or WaitTimeout if a Job or Pod will never have the condition."""
    if not isinstance(condition, str):
        return
    status = item.get("status") or {}
    reached = _true_conditions(item)
    match resource.group_resource, condition.casefold().removesuffix("=true"):
        case "jobs.batch", wanted if "Failed" in reached and _JOB_SUCCESS.match(wanted):
            raise JobFailed(f"{title} {_describe_failure(reached['Failed'])}", item)
        case "jobs.batch", "condition=failed" if "Complete" in reached:
            raise WaitTimeout(f"{title} is complete, so it will never have {condition}", item)
        case "pods", "condition=ready" if status.get("phase") in ("Succeeded", "Failed"):
            raise WaitTimeout(f"{title} has the phase {status['phase']}, so it will never have {condition}", item)
        case "pods", "condition=ready":
            for name in (each["name"] for each in item["spec"]["containers"]):
                if why := why_cannot_start(item, name):
                    raise WaitTimeout(
                        f"{title} will never have {condition}: container {name} cannot start: {why}", item
                    )


def _true_conditions(item: Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
    conditions = (item.get("status") or {}).get("conditions") or ()
    return {each["type"]: each for each in conditions if each.get("status") == "True"}


def _describe_failure(failed: Mapping[str, Any]) -> str:
    cause = ": ".join(filter(None, map(failed.get, ("reason", "message"))))
    return f"has failed: {cause or 'its status does not say why'}"


def parse(condition: Condition) -> Predicate:
    """The test for `condition=TYPE[=STATUS]`, `jsonpath={.a.b}[=VALUE]`, `rollout` or a function. The caller handles
    `delete` and `create`. Raises InputError."""
    if callable(condition):
        return lambda item: _verdict(condition(item))
    if condition == "rollout":
        return lambda item: rollout_status(dict(item))[1]
    test = parse_condition(condition, lenient=True) if condition.partition("=")[2] else None
    if test is None:
        hint = did_you_mean(condition, _WORDS) or f"; write one of {', '.join(map(repr, _WORDS))}, or give a function"
        raise InputError(f"{condition!r} is not a condition{hint}")
    return test


def _verdict(result: object) -> bool:
    if inspect.isawaitable(result) or inspect.isgenerator(result):
        raise InputError(f"the condition returned a {type(result).__name__}, which is always true")
    return bool(result)


def has_rollouts(resource: Resource) -> bool:
    return resource.group == "apps" and resource.kind in ROLLOUT_KINDS


def describe_unmet_condition(item: Mapping[str, Any] | None, condition: Condition) -> str:
    """Parts of an object's status that may explain why the condition is not met."""
    if item is None:
        return "it does not exist"
    status = item.get("status") or {}
    text = [
        f"{each['type']}={each.get('status')}: {each.get('message') or each.get('reason')}"
        for each in status.get("conditions") or []
        if each.get("status") != "True" and (each.get("message") or each.get("reason"))
    ]
    for each in status.get("conditions") or []:
        if (each.get("type"), each.get("status")) == ("Failed", "True"):
            text.insert(0, f"it {_describe_failure(each)}")
    if condition == "rollout":
        text.insert(0, rollout_status(dict(item))[0].rpartition(": ")[2].rstrip("."))
    elif isinstance(condition, str) and condition.startswith("condition="):
        existing = [f"{each.get('type')}={each.get('status')}" for each in status.get("conditions") or []]
        text.append(f"its conditions are {', '.join(existing)}" if existing else "it has no conditions")
        if not existing and status.get("phase"):
            text.append(f"its phase is {status['phase']}")
    if text:
        return "; ".join(text)
    return f"its phase is {status['phase']}" if status.get("phase") else "its status does not say why"
