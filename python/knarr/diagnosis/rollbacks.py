"""Deployments that knarr has rolled back or cannot roll back, and mistakes in the rollout annotations."""

from collections.abc import Iterator, Sequence
from difflib import get_close_matches
from typing import Final

from knarr.client.protocol import Object
from knarr.client.rollouts import REVISION, standing_rollback
from knarr.conventions import rollouts
from knarr.conventions.faults import ref_of
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.kits.objects import at, condition, name_of, namespace_of, title
from knarr.kits.text.wording import command

_SIMILARITY_MIN: Final = 0.8  # the least similarity at which an annotation counts as misspelled
_UNDO_HINT: Final = (
    "ConfigMaps and Secrets are not rolled back. If one is the cause, find its change with `knarr history`,"
    " and take it back with `knarr undo ID KIND/NAME`"
)


def rollback_causes(inquiry: Inquiry, item: Object, sets: Sequence[Object]) -> list[Cause]:
    """The causes that concern rollbacks. sets: the Deployment's ReplicaSets, if the user may read them."""
    annotations = item["metadata"].get("annotations") or {}
    by_revision = {at(each, "metadata", "annotations", REVISION): each for each in sets}
    is_stuck = (condition(item, "Progressing", "False") or {}).get("reason") == "ProgressDeadlineExceeded"
    where = ref_of(item)
    if rollback := standing_rollback(item):
        evidence = [str(rollback)]
        restart = _restart_mark(by_revision.get(str(rollback.failed)))
        if is_restart := bool(restart) and restart != _restart_mark(item):
            evidence.append(f"it was a restart ({restart}), so new pods of the earlier template may fail too")
        if is_stuck:
            text = f"{title(item)} was rolled back, and its earlier template fails too"
            return [inquiry.cause("error", "RollbackStuck", text, where, *evidence, hint=_UNDO_HINT)]
        show = "knarr rollout history deployment/{} --revision={} -n {}"
        hint = "correct the template, and apply it again; the failed one: "
        hint += command(show, name_of(item), str(rollback.failed), namespace_of(item))
        text = f"the last rollout of {title(item)} failed, and was rolled back"
        return [inquiry.cause("warning", "RolledBack", text, where, *evidence, hint=_UNDO_HINT if is_restart else hint)]
    if not is_stuck or not rollouts.is_on(annotations, rollouts.ROLLBACK_ON_FAILURE):
        return []
    text = f"{title(item)} is not rolled back"
    completed = [each for each in sets if at(each, "metadata", "labels", rollouts.COMPLETED_REVISION)]
    if item["spec"].get("paused"):
        return [inquiry.cause("warning", "NotRolledBack", text, where, "it is paused")]
    if sets and not completed:
        return [inquiry.cause("warning", "NotRolledBack", text, where, "no revision is known to have been complete")]
    if by_revision.get(annotations.get(REVISION)) in completed:
        return [
            inquiry.cause("warning", "NotRolledBack", text, where, "its template has worked before", hint=_UNDO_HINT)
        ]
    return []


def failed_restart_causes(inquiry: Inquiry, item: Object, sets: Sequence[Object]) -> list[Cause]:
    """The warning for a Deployment whose pods fail, if its current rollout is an automatic restart."""
    mark = _restart_mark(item)
    if not mark or not any(at(each, "spec", "replicas") and _restart_mark(each) != mark for each in sets):
        return []
    text = f"{title(item)} fails while it restarts for a change of its configuration"
    return [inquiry.cause("warning", "RestartFailing", text, ref_of(item), f"it restarted at {mark}", hint=_UNDO_HINT)]


def _restart_mark(item: Object | None) -> str:
    return str(at(item or {}, "spec", "template", "metadata", "annotations", rollouts.RESTARTED) or "")


def annotation_causes(inquiry: Inquiry, item: Object) -> list[Cause]:
    return [
        inquiry.cause("warning", "InvalidAnnotation", f"the annotation {name} of {title(item)} {problem}", ref_of(item))
        for name, problem in _annotation_problems(item)
    ]


def _annotation_problems(item: Object) -> Iterator[tuple[str, str]]:
    if item["kind"] not in rollouts.SWITCHES[rollouts.RESTART_ON_CHANGE]:
        return  # Skip a ReplicaSet, because its annotations are only copies of its Deployment's.
    annotations = item["metadata"].get("annotations") or {}
    for name, kinds in rollouts.SWITCHES.items():
        if name in annotations and item["kind"] not in kinds:
            yield name, rollouts.WRONG_KIND
        elif rollouts.is_invalid(annotations, name):
            yield name, rollouts.INVALID_VALUE
        if name in (at(item, "spec", "template", "metadata", "annotations") or {}):
            yield name, rollouts.WRONG_PLACE
    for name in annotations:
        if name not in rollouts.SWITCHES and (meant := _intended_annotation(name)):
            yield name, f"has no effect; did you mean {meant}?"


def _intended_annotation(name: str) -> str:
    """The annotation that `name` is probably a misspelling of, or "".

    A name whose prefix does not begin with `knarr` is ignored, because it belongs to another program.
    """
    if "/" in name and not name.lower().startswith("knarr"):
        return ""
    endings = {switch.partition("/")[2]: switch for switch in rollouts.SWITCHES}
    near = get_close_matches(name.rpartition("/")[2].lower(), endings, 1, _SIMILARITY_MIN)
    return endings[near[0]] if near else ""
