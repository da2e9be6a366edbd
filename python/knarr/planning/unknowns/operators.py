"""Finds changes whose effect on pods or data depends on an operator or a third-party finalizer.

Neither runs in the copy, so the plan cannot know the effect.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from knarr.client import resources
from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.protocol import Object, Resource
from knarr.conventions.workload_kinds import WORKLOAD_KINDS
from knarr.kits.objects import at, is_terminating, name_of, namespace_of, uid_of
from knarr.kits.text.wording import format_count, format_names
from knarr.planning.report import Harm, Unknown
from knarr.planning.unknowns.census import Census, Ref, custom_owner
from knarr.planning.unknowns.change import Change, changed_annotations, changes_content, ref_of, unknown
from knarr.planning.writes import Write

#: The finalizers of Kubernetes and knarr. They are not reported, because they affect only their own object.
_KNOWN_FINALIZER: Final = re.compile(
    r"foregroundDeletion|orphan|(external-attacher|([^/]+\.)?(kubernetes\.io|k8s\.io|knarr\.dev))/.*"
)
#: These annotations are for people and other tools. Annotations that control an operator have the operator's prefix.
_DESCRIPTIVE: Final = re.compile(r"[^/]*|(([^/]+\.)?(kubernetes\.io|helm\.sh|knarr\.dev))/.*")


def find(change: Change) -> Iterator[Unknown]:
    for write in change.writes:
        if write.resource.group not in BUILT_IN_GROUPS:
            yield from _custom_write_unknowns(change, write)
        elif write.after is None:
            yield from _taken_along(change, write)
        if (owner := custom_owner(write.before)) and changes_content(write):
            stake = change.census.owned_by(uid_of(write.before))
            message = f"{owner} owns it, and its operator may undo this change or react to it"
            yield unknown("operator", ref_of(write), message + (f" ({stake})" if stake else ""))
    for each in change.workloads:
        is_custom = each.kind not in (*WORKLOAD_KINDS, "Pod", "Node")
        if is_custom and each.stop and ref_of(each) not in change.written:
            message = f"{format_count(each.stop, 'pod')} of it will stop, and its operator decides what replaces that"
            yield unknown("operator", ref_of(each), message)


def split_budgets(census: Census, harms: Iterable[Harm]) -> tuple[list[Harm], list[Unknown]]:
    """Turn the harm of each blocking disruption budget into an `Unknown` if an operator owns the budget.

    The operator may relax the budget, for example after a database's switchover. Returns the other harms too.
    """
    certain, uncertain = [], []
    for harm in harms:
        ref = Ref(harm.kind, harm.namespace, harm.name)
        if harm.type == "budget" and (owner := census.budget_owners.get(ref)):
            message = harm.message.replace(" for good", "") + f", unless the operator of {owner} changes it"
            uncertain.append(unknown("operator", ref, message))
        else:
            certain.append(harm)
    return certain, uncertain


def _custom_write_unknowns(change: Change, write: Write) -> Iterator[Unknown]:
    if write.before is None:
        return
    if write.after is None:
        yield from _custom_deletion(change, ref_of(write), write.before, "it is deleted")
    elif changes_content(write) or not all(map(_DESCRIPTIVE.fullmatch, changed_annotations(write))):
        if stake := change.census.owned_by(uid_of(write.before)):
            yield unknown("operator", ref_of(write), f"its operator decides what this change does to {stake}")
        elif not write.is_copied and _finalizers(change, ref_of(write), write.before):
            message = "its operator decides what this change does to the pods and data that it manages"
            yield unknown("operator", ref_of(write), message)


def _custom_deletion(change: Change, ref: Ref, item: Object, event: str) -> Iterator[Unknown]:
    stake = change.census.owned_by(uid_of(item))
    if finalizers := _finalizers(change, ref, item):
        yield _finalizer_unknown(ref, event, finalizers, stake)
    elif stake:
        yield unknown("operator", ref, f"{event}, and its operator may do more than to delete {stake}")


def _finalizer_unknown(ref: Ref, event: str, finalizers: list[str], stake: str = "") -> Unknown:
    message = f"{event}, and the finalizer {format_names(finalizers)} may delete any pods and data that it manages"
    return unknown("finalizer", ref, message + (f", besides {stake}" if stake else ""))


def _finalizers(change: Change, ref: Ref, item: Object | None) -> list[str]:
    return _unknown_finalizers(change.finalizers.get(ref) or at(item, "metadata", "finalizers"))


def _unknown_finalizers(finalizers: Iterable[str] | None) -> list[str]:
    return [each for each in finalizers or () if not _KNOWN_FINALIZER.fullmatch(each)]


def _taken_along(change: Change, write: Write) -> Iterator[Unknown]:
    """Yield the unknowns for the deletion of a built-in object.

    They concern the object's finalizers, and the objects that are deleted together with a namespace or a CRD.
    """
    ref = ref_of(write)
    if finalizers := _finalizers(change, ref, write.before):
        yield _finalizer_unknown(ref, "it is deleted", finalizers)
    custom = [
        each.resource
        for each in change.served
        if each.preferred and each.resource.group not in BUILT_IN_GROUPS and {"list", "delete"} <= {*each.verbs}
    ]
    if write.resource == resources.NAMESPACES:
        event = "it goes with its namespace"
        yield from _custom_deletions(change, [each for each in custom if each.namespaced], write.name, event)
        for key, names in change.finalizers.items():
            if key[1] == write.name and _unknown_finalizers(names):
                yield _finalizer_unknown(Ref(*key), event, _unknown_finalizers(names))
    elif write.resource == resources.CUSTOM_RESOURCE_DEFINITIONS:
        defined = [each for each in custom if each.group_resource == write.name]
        yield from _custom_deletions(change, defined, "", "it goes with its definition")


def _custom_deletions(change: Change, kinds: list[Resource], namespace: str, event: str) -> Iterator[Unknown]:
    for resource in kinds:
        for item in change.before(resource, namespace, "what operators do when these are deleted"):
            if not is_terminating(item):
                yield from _custom_deletion(change, Ref(resource.kind, namespace_of(item), name_of(item)), item, event)
