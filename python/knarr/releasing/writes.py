"""Classifies the writes of a release by their effect on pods and traffic. Pure.

A write's effects include those that earlier runs of its release have had. `remaining` leaves these out.
"""

import json
from datetime import UTC, datetime
from enum import StrEnum
from typing import Any, Final

from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.field_diff import field_changes
from knarr.client.resources import CRON_JOBS
from knarr.conventions.faults import ObjectRef
from knarr.conventions.workload_kinds import POD_SPEC_PATHS, ROLLOUT_KINDS, workload_kind
from knarr.diagnosis.entrances.objects import GROUPS, ROUTE_KINDS
from knarr.kits.objects import Object, annotations_of, at, uid_of
from knarr.kits.system.paths import short_id
from knarr.planning.writes import Write

RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"
_ROUTING_KINDS: Final = ("Service", "Ingress", "NetworkPolicy", "Gateway", "ListenerSet", *ROUTE_KINDS)
#: In these lists, each additional item lets less traffic through.
_NARROWING_LISTS: Final = ("except", "matchExpressions", "policyTypes")


class Effect(StrEnum):
    """What a write does to its object. earlier_runs.py passes these from one run to the next."""

    CHANGED = "changed"  # in any way
    ADDED = "added"
    RECREATED = "recreated"  # It has replaced an object of the same name.
    DELETED = "deleted"  # It is about to be recreated.
    TEMPLATE = "template"  # Its pod template has changed in more than the time of its restart.
    RESTART = "restart"
    PROGRAM = "program"  # Its pod template has changed in more than limits and probes.
    RUNS = "runs"  # The runs of a CronJob do something else.
    REPLICAS = "replicas"
    DATA = "data"  # of a ConfigMap or Secret
    RELOAD_DUE = "reload-due"  # A controller is about to restart it for its new configuration.
    RELOADED = "reloaded"  # A controller has restarted it for its new configuration.


CREATING: Final = frozenset([Effect.ADDED, Effect.RECREATED])
REPLACING_PODS: Final = frozenset([Effect.TEMPLATE, Effect.RESTART])


def remaining(write: Write) -> Write:
    """The part of a write that is still to be done."""
    return write._replace(done=frozenset())


def ref_of_write(write: Write) -> ObjectRef:
    return ObjectRef(write.resource.api_version, write.resource.kind, write.namespace, write.name)


def is_changed(write: Write) -> bool:
    if write.before is None or write.after is None:
        return write.before is not write.after
    return Effect.CHANGED in write.done or is_new(write) or bool(field_changes(write.before, write.after))


def is_new(write: Write) -> bool:
    """Whether a write creates an object. This includes replacing an object with a new one of the same name."""
    if write.after is None:
        return False
    return bool(write.done & CREATING) or write.before is None or uid_of(write.before) != uid_of(write.after)


def existed(write: Write) -> bool:
    """Whether an object of this name existed before the release."""
    return Effect.ADDED not in write.done and (write.before is not None or Effect.DELETED in write.done)


def has_new_data(write: Write) -> bool:
    """Whether a write changes the values of a ConfigMap or Secret that exists."""
    if write.resource.kind not in ("ConfigMap", "Secret") or not (write.before and write.after):
        return False
    return Effect.DATA in write.done or any(write.before.get(x) != write.after.get(x) for x in ("data", "binaryData"))


def has_new_runs(write: Write) -> bool:
    """Whether a write creates a CronJob, or changes what its runs do."""
    old, new = (at(each, "spec", "jobTemplate") for each in (write.before, write.after))
    return write.resource == CRON_JOBS and new is not None and (Effect.RUNS in write.done or new != old)


def has_other_replicas(write: Write) -> bool:
    old, new = (at(each, "spec", "replicas") for each in (write.before, write.after))
    return Effect.REPLICAS in write.done or bool(old != new)


def template_digest(workload: Object) -> str:
    return short_id(json.dumps(at(workload, "spec", "template"), sort_keys=True))


def runs_now(item: Object) -> bool:
    """Whether an object is a pod, or a workload that starts its pods at once."""
    is_pod = (item["apiVersion"], item["kind"]) == ("v1", "Pod")
    return is_pod or (workload_kind(item["apiVersion"], item["kind"]) is not None and item["kind"] != "CronJob")


def has_rollouts(item: Object) -> bool:
    return runs_now(item) and item["kind"] in ROLLOUT_KINDS


def deletes_itself(item: Object) -> bool:
    """Whether an object is a Job that is deleted when it has ended."""
    return at(item, "spec", "ttlSecondsAfterFinished") is not None


def is_routing(item: Object) -> bool:
    return item.get("kind") in _ROUTING_KINDS and GROUPS[item["kind"]] == item["apiVersion"].rpartition("/")[0]


def is_for_operator(write: Write) -> bool:
    """Whether a write is to a custom object other than a routing object. A release cannot see such a write's effect."""
    return write.resource.group not in BUILT_IN_GROUPS and not is_routing(write.after or write.before or {})


def pod_spec_of(workload: Object) -> Object:
    return at(workload, *POD_SPEC_PATHS[workload["kind"]]) or {}


def has_new_template(write: Write) -> bool:
    """Whether a write replaces the pods of a workload that exists."""
    if write.before is None or write.after is None or is_new(write) or not has_rollouts(write.after):
        return False
    return bool(write.done & REPLACING_PODS or write.before["spec"]["template"] != write.after["spec"]["template"])


def stops_pods(write: Write) -> bool:
    """Whether a write replaces, removes or scales down a workload that exists."""
    if write.before is None or not runs_now(write.before):
        return False
    if write.after is None or is_new(write) or has_new_template(write):
        return True
    old, new = (at(each, "spec", "replicas") or 0 for each in (write.before, write.after))
    return bool(new < old)


def new_restart_time() -> str:
    """A new value for the annotation RESTARTED_AT."""
    return datetime.now(UTC).isoformat()


def is_mere_restart(write: Write) -> bool:
    """Whether a write changes a pod template only in the `restartedAt` annotation."""
    if not (write.before and write.after and has_new_template(write)) or Effect.TEMPLATE in write.done:
        return False
    old, new = (each["spec"]["template"] for each in (write.before, write.after))
    times = {RESTARTED_AT: annotations_of(new).get(RESTARTED_AT)}
    return bool(old == new or old | {"metadata": old["metadata"] | {"annotations": annotations_of(old) | times}} == new)


def stops_first(workload: Object) -> bool:
    """Whether a rollout of a workload stops an old pod before it starts the replacement."""
    spec = workload["spec"]
    if workload["kind"] == "Deployment":
        return at(spec, "strategy", "type") == "Recreate" or at(spec, "strategy", "rollingUpdate", "maxSurge") in (
            0,
            "0%",
        )
    if workload["kind"] == "DaemonSet":
        return at(spec, "updateStrategy", "rollingUpdate", "maxSurge") in (None, 0, "0%")
    return bool(workload["kind"] == "StatefulSet")


def only_widens_access(write: Write) -> bool:
    """Whether a Service or a policy still lets through everything that it did before.

    New pods may need the access that the write adds.
    """
    assert write.after is not None
    if write.resource.kind == "Service":
        return write.before is None or _includes(write.after["spec"], write.before["spec"])
    if write.resource.kind != "NetworkPolicy":
        return False
    spec = write.after.get("spec") or {}
    if write.before is None:
        return bool(spec.get("ingress") or spec.get("egress"))
    no_rules: Object = {"ingress": [], "egress": []}
    return _includes(no_rules | spec, no_rules | write.before["spec"])


def _includes(new: Any, old: Any, field: str = "") -> bool:
    if isinstance(new, dict) and isinstance(old, dict):
        return new.keys() == old.keys() and all(_includes(new[name], old[name], name) for name in old)
    if isinstance(new, list) and isinstance(old, list) and field not in _NARROWING_LISTS:
        return all(any(_includes(one, each) for one in new) for each in old)
    return bool(new == old)


def selects(service: Object | None, workload: Object | None) -> bool:
    """Whether a Service selects the pods of a workload's template."""
    selector = at(service, "spec", "selector")
    labels = at(workload, "spec", "template", "metadata", "labels") or {}
    is_neighbor = at(service, "metadata", "namespace") == at(workload, "metadata", "namespace")
    return bool(selector) and is_neighbor and selector.items() <= labels.items()
