"""Reports the files that are deleted with pods: those in an emptyDir or an ephemeral volume. Pure."""

from collections.abc import Iterable, Iterator

from knarr.client.protocol import Object
from knarr.conventions.workload_kinds import POD_SPEC_PATHS, ROLLOUT_KINDS
from knarr.diagnosis.data_table import ephemeral_paths, runs_pods
from knarr.kits.objects import at
from knarr.kits.text.wording import format_names
from knarr.undo.effects import Effect
from knarr.undo.needed_data import WORKLOADS
from knarr.undo.objects import Key
from knarr.undo.plan import Note, Step
from knarr.undo.recreation import is_made_anew


def ephemeral_losses(effects: Iterable[Effect], steps: Iterable[Step]) -> Iterator[Note]:
    """The notes on pods that the steps end, and on those that the entry has ended."""
    reported = set()
    for step in steps:
        after = step.body if step.action == "update" else None
        if step.action in ("update", "delete") and (paths := _lost_paths(step.key, step.live, after)):
            reported.add(step.key)
            text = f"this ends pods of {step.key}, and deletes their files in {paths}, where no claim is mounted"
            yield Note(text, "if you need them, first copy them with `knarr cp`", step.key)
    for effect in effects:
        key, before = effect.key, effect.before
        if before is None or key in reported or (effect.is_taken_along and is_made_anew(key, before)):
            continue
        if paths := _lost_paths(key, before, effect.after if effect.is_edit else None):
            text = f"the files of {key} in {paths} do not come back: no claim is mounted there, and its pods have ended"
            yield Note(text, key=key)


def _lost_paths(key: Key, before: Object, after: Object | None) -> str:
    """The paths that may hold data, if a workload's pods end with this change; otherwise ""."""
    if not key.is_a(*WORKLOADS) or not runs_pods(before := before | {"kind": key.kind}):
        return ""
    if after is not None and not _ends_pods(before, after | {"kind": key.kind}):
        return ""
    paths = [path for path, may_hold_data in ephemeral_paths(before).items() if may_hold_data]
    return format_names(paths) if paths else ""


def _ends_pods(before: Object, after: Object) -> bool:
    if not runs_pods(after) or (at(after, "spec", "replicas") or 0) < (at(before, "spec", "replicas") or 0):
        return True
    template = POD_SPEC_PATHS[before["kind"]][:-1]
    return before["kind"] in ROLLOUT_KINDS and at(before, *template) != at(after, *template)
