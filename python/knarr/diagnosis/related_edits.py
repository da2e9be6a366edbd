"""Finds the edits that concern a fault, chooses the one to report, and describes it. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from knarr.client.field_diff_text import summary
from knarr.client.history import Change
from knarr.client.history_words import action_of, object_undo_command, program_of
from knarr.client.protocol import Object
from knarr.codec import json_dumps
from knarr.conventions.faults import LastEdit, ObjectRef
from knarr.conventions.pod_claims import claim_names
from knarr.conventions.workload_kinds import WORKLOAD_KINDS
from knarr.diagnosis.environment import addresses
from knarr.kits.objects import at, controller_of, namespace_of
from knarr.kits.text.human_time import duration
from knarr.kits.text.wording import format_count, one_line

#: An object's group, kind, namespace and name.
Key = tuple[str, str, str, str]

_LINES_MAX: Final = 3
_RESTART_PATH: Final = 'spec.template.metadata.annotations["kubectl.kubernetes.io/restartedAt"]'
#: The fields that change nothing about how an object works, by kind.
_INERT_PATHS: Final = {
    **dict.fromkeys(
        ("ConfigMap", "Secret", *WORKLOAD_KINDS),
        ("metadata.labels", "metadata.annotations"),
    ),
    "Service": ("metadata.labels",),
}
_SOURCE_KINDS: Final = {
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), "ConfigMap"),
    **dict.fromkeys(("secret", "secretRef", "secretKeyRef"), "Secret"),
}


@dataclass(slots=True)
class Related:
    """The objects whose edits concern a fault."""

    keys: set[Key] = field(default_factory=set)
    selector: dict[str, str] = field(default_factory=dict)  # Pods with these labels, and their workloads, count too.
    all_nodes: bool = False

    def includes(self, change: Change) -> bool:
        if change.operation == "erase":
            return False
        if _key_of_change(change) in self.keys or (self.all_nodes and change.resource == "nodes"):
            return True
        versions = (change.before, change.after) if self.selector else ()
        return any(self.selector.items() <= _pod_labels(each).items() for each in versions)


def key_of(ref: ObjectRef) -> Key:
    return ref.api_version.rpartition("/")[0], ref.kind, ref.namespace, ref.name


def _key_of_change(change: Change) -> Key:
    kind = change.kind or at(change.after or change.before, "kind") or change.resource
    return change.group, kind, change.namespace, change.name


def _pod_labels(item: Object | None) -> Object:
    pod = item if at(item, "kind") == "Pod" else at(item, "spec", "template")
    labels = at(pod, "metadata", "labels")
    return labels if isinstance(labels, dict) else {}


def used_by(pod: Object) -> set[Key]:
    """The objects that a pod refers to, even optionally. Includes the Services that its environment variables name."""
    spec, namespace = pod["spec"], namespace_of(pod)
    names = [("PersistentVolumeClaim", name) for name in claim_names(pod)]
    names += [("Secret", each.get("name")) for each in spec.get("imagePullSecrets") or ()]
    names.append(("ServiceAccount", spec.get("serviceAccountName")))
    for volume in spec.get("volumes") or ():
        names += _sources([volume, *(at(volume, "projected", "sources") or ())])
    for container in (*spec.get("initContainers", ()), *spec["containers"]):
        names += _sources(container.get("envFrom") or ())
        names += _sources(each.get("valueFrom") or {} for each in container.get("env") or ())
        names += [("Service", each.host) for each in addresses(container)]
    keys = {("", kind, namespace, name) for kind, name in names if name}
    return keys | {("", "Node", "", spec["nodeName"])} if spec.get("nodeName") else keys


def _sources(holders: Iterable[Object]) -> Iterator[tuple[str, str]]:
    for holder in holders:
        for name in _SOURCE_KINDS.keys() & holder:
            yield _SOURCE_KINDS[name], holder[name].get("secretName") or holder[name].get("name")


def choose_suspect_edit(changes: Iterable[Change], missing: str = "", deletion: Change | None = None) -> list[Change]:
    """Choose the history entry that most likely caused the fault, and return its changes, newest first.

    changes: the changes that concern the fault.
    missing: the name of the object whose absence is the fault.
    deletion: the edit that deleted the missing object. The deletion is the suspect even if the fault showed much later.
    But if a later edit added the reference to that object, the later edit is the suspect.
    """
    found = sorted(changes, key=lambda change: change.revision, reverse=True)
    if deletion:
        later = [each for each in found if each.revision > deletion.revision and _adds_name(each, missing)]
        found = later or [deletion]
    elif missing:
        found = [each for each in found if _is_by_person(each) or _adds_name(each, missing)]
    found = [each for each in found if not _is_minor(each)] or found
    found = [each for each in found if _is_by_person(each)] or found
    if found and not found[0].entry:
        return found[:1]
    return [each for each in found if (each.entry, each.user) == (found[0].entry, found[0].user)]


def _adds_name(change: Change, name: str) -> bool:
    if _is_minor(change) or (change.operation == "create" and controller_of(change.after or {"metadata": {}})):
        return False
    text = json_dumps(name)
    before, after = (
        json_dumps(at(each, "spec") or at(each, "webhooks")).count(text) for each in (change.before, change.after)
    )
    return after > before


def _is_by_person(change: Change) -> bool:
    """Whether a person made a change. Add-ons write all the time, and would hide the edit that matters."""
    return not change.user.startswith("system:serviceaccount:")


def _is_minor(change: Change) -> bool:
    """Whether an edit only restarts pods, or only changes labels or annotations.

    An earlier edit is then the more likely cause.
    """
    if action_of(change) == "deleted":
        return change.resource == "pods" and change.before is not None and bool(controller_of(change.before))
    if change.operation != "update" or change.values_lost:
        return False
    inert = (_RESTART_PATH, *_INERT_PATHS.get(change.kind, ()))
    return all(each.path.startswith(inert) for each in change.fields)


def describe(changes: Sequence[Change], now: float, *, may_undo: bool, taken_along: ObjectRef | None) -> LastEdit:
    """Describe the changes of one history entry. `changes` are newest first.

    The entry may have changed other objects too, so the suggested undo is limited to the objects in `changes`.
    taken_along: the missing object, if it was deleted as a result of another object's deletion.
    """
    newest = changes[0]
    lines = [_describe_change(each) for each in changes[:_LINES_MAX]]
    if len(changes) > _LINES_MAX:
        lines.append(f"and {format_count(len(changes) - _LINES_MAX, 'more change')}")
    if taken_along:
        lines.append(f"{taken_along.kind} {taken_along.name} went with it; an undo brings back all that did")
    commands = dict.fromkeys(map(object_undo_command, changes))
    is_possible = all(commands) and not any(each.values_lost and each.operation != "create" for each in changes)
    undo = " && ".join(commands) if may_undo and is_possible and len(changes) <= _LINES_MAX else ""
    return LastEdit(
        id=newest.entry,
        time=newest.time,
        age=duration(max(now - newest.time.timestamp(), 0)),
        user=newest.user,
        program=program_of(newest),
        changes=tuple(map(one_line, lines)),
        undo=undo,
        undo_effects=tuple(map(one_line, _undo_effects(changes))) if undo else (),
    )


def _undo_effects(changes: Sequence[Change]) -> Iterator[str]:
    """The side effects of an undo, which the descriptions of the changes do not show."""
    deleted = []
    policies = []
    for change in changes:
        _, kind, _, name = _key_of_change(change)
        if change.operation == "create":
            deleted.append(f"{kind} {name} with its pods" if kind in WORKLOAD_KINDS else f"{kind} {name}")
        if kind == "NetworkPolicy" and action_of(change) != "deleted":
            policies.append(name)
    if deleted:
        yield f"an undo deletes {', '.join(deleted)}"
    for name in dict.fromkeys(policies):
        yield f"an undo may open pods to traffic that NetworkPolicy {name} now blocks"


def _describe_change(change: Change) -> str:
    _, kind, _, name = _key_of_change(change)
    action = action_of(change)
    if action != "changed" or not (fields := change.fields):
        return f"{kind} {name} was {action}"
    if change.resource == "secrets" and not change.group:  # Hide values here too, in case the server does not.
        return f"{kind} {name} was changed: {', '.join(each.path for each in fields)}"
    return f"{kind} {name}: {summary(fields)}"
