"""What the `until` of a `wait` step means for an object: one of the SDK's conditions, or `ready`, `bound` or `gone`."""

from collections.abc import Callable
from typing import Final

from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.errors import InputError
from knarr.client.protocol import Object, Resource
from knarr.client.rollouts import RolloutFailed
from knarr.conventions.workload_kinds import workload_kind
from knarr.kits.objects import at, condition
from knarr.sdk import wait
from knarr.sdk.wait import Condition

Test = Callable[[Object], bool]

OWN_WORDS: Final = ("ready", "bound", "gone")
_READY_CONDITIONS: Final = {
    "jobs.batch": "condition=Complete",
    "nodes": "condition=Ready",
    "namespaces": "jsonpath={.status.phase}=Active",
    "persistentvolumeclaims": "jsonpath={.status.phase}=Bound",
}


def is_condition(value: object) -> bool:
    if callable(value) or value in (*OWN_WORDS, "create", "delete"):
        return True
    try:
        return isinstance(value, str) and bool(wait.parse(value))
    except InputError:
        return False


def name_of_condition(until: Condition) -> str:
    """The condition's name in the result."""
    if callable(until):
        return str(getattr(until, "__name__", "function")).strip("<>")
    return {"delete": "gone", "create": "present"}.get(until, until)


def object_test(resource: Resource, until: Condition) -> Test:
    """Build a predicate for any condition but `gone`. The predicate raises InputError if it cannot judge an object."""
    if until == "create":
        return lambda _: True
    if until == "bound":
        return lambda item: at(item, "status", "phase") == "Bound"
    if until == "ready":
        return _readiness_test(resource)
    test = wait.parse(until)

    def is_reached(item: Object) -> bool:
        try:
            return test(item)
        except RolloutFailed:
            return False

    return is_reached


def describe_unmet(item: Object | None, until: Condition) -> str:
    """Explain from an object's status why it does not meet the condition."""
    try:
        return wait.describe_unmet_condition(item, "condition=Ready" if until in OWN_WORDS else until)
    except RolloutFailed as error:
        return str(error)


def keeps_pods_running(resource: Resource) -> bool:
    kind = workload_kind(resource.api_version, resource.kind)
    return kind is not None and not kind.runs_to_completion


def pods_asked_for(item: Object) -> int:
    """The minimum number of pods that a new built-in workload will get; 0 for any other object."""
    kind, spec = workload_kind(item["apiVersion"], item["kind"]), item.get("spec")
    if kind is None or not isinstance(spec, dict) or spec.get("paused") or spec.get("suspend"):
        return 0
    if kind.has_replicas:
        return _number(spec, "replicas", 1)
    if item["kind"] == "Job":
        parallelism = _number(spec, "parallelism", 1)
        return min(parallelism, _number(spec, "completions", parallelism))
    return 1 if item["kind"] == "DaemonSet" else 0


def _number(fields: Object | None, name: str, default: int = 0) -> int:
    value = at(fields, name)
    return value if isinstance(value, int) else default


def _readiness_test(resource: Resource) -> Test:
    if known := _READY_CONDITIONS.get(resource.group_resource):
        return wait.parse(known)
    if resource.group not in BUILT_IN_GROUPS:
        is_ready = wait.parse("condition=Ready")
        return lambda item: is_ready(item) if condition(item, "Ready") else _has_ready_replicas(item)
    if resource.kind == "DaemonSet":
        return _is_daemon_set_ready
    if keeps_pods_running(resource):
        return _has_ready_replicas
    return _is_service_ready if resource.kind == "Service" else _is_ready_without_status


def _is_observed(item: Object) -> bool:
    return _number(item.get("status"), "observedGeneration") >= _number(item["metadata"], "generation")


def _has_ready_replicas(item: Object) -> bool:
    counts = ["replicas", "readyReplicas"]
    if item["kind"] in ("Deployment", "StatefulSet"):
        counts.append("updatedReplicas")
    wanted = at(item, "spec", "replicas")
    return _is_observed(item) and all(_number(item.get("status"), name) == wanted for name in counts)


def _is_daemon_set_ready(item: Object) -> bool:
    counts = ("desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable")
    return _is_observed(item) and len({_number(item.get("status"), name) for name in counts}) == 1


def _is_service_ready(item: Object) -> bool:
    return at(item, "spec", "type") != "LoadBalancer" or bool(at(item, "status", "loadBalancer", "ingress"))


def _is_ready_without_status(item: Object) -> bool:
    if "status" in item:
        raise InputError(f"'ready' has no meaning for the kind {item['kind']}")
    return True
