"""kubectl rollout undo: returns to an earlier revision."""

from knarr.client.errors import ApiError
from knarr.client.rollouts import undo_patch
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, result_printer
from knarr.kubectl.resource.builder import FILES, SELECTOR, Item, for_each_object
from knarr.kubectl.resource.mutation import LAST_APPLIED
from knarr.kubectl.session import Object, Place, Session
from knarr.kubectl.workloads.rollouts import (
    Revision,
    check_kind,
    describe_template,
    list_revisions,
    require_resource,
    same_template,
)


def _undo(session: Session, line: Line) -> None:
    require_resource(line)
    how = dry_run_mode(line.flags)

    def undo(item: Item) -> None:
        if LAST_APPLIED in (item.object["metadata"].get("annotations") or {}):
            apply, name = f"'{session.program} apply'", f"{item.place.served.resource.plural}/{item.place.name}"
            session.warn(
                f"Warning: resource {name} was previously managed with {apply}. Rolling back will not update the "
                f"{LAST_APPLIED} annotation, which may cause unexpected behavior on future {apply} operations. "
                f"Consider using {apply} with your previous configuration file instead."
            )
        done = _roll_back(session, item.place, item.object, line.flags.to_revision, how)
        result_printer(session, done)(item.object)

    for_each_object(session, line, undo, lists=True)


def _roll_back(session: Session, place: Place, item: Object, number: int, how: str) -> str:
    """Roll back to revision `number`; 0 means the previous revision. Returns the message. Raises CommandError."""
    kind = item["kind"]
    check_kind(place, "rollbacker", "rollbacker")
    revision = _find_revision(list_revisions(session, place, item), number, item)
    if how == "client":
        return ("" if kind == "Deployment" else "will roll back to ") + describe_template(revision.template)
    if item["spec"].get("paused"):
        hint = "resume it first with 'kubectl rollout resume' and try again"
        raise CommandError(f"you cannot rollback a paused deployment; {hint}")
    if same_template(revision.template, item["spec"]["template"]):
        return f"skipped rollback (current template already matches revision {number})"
    query = {"dryRun": "All"} if how == "server" else {}
    with as_command_error(ApiError, f"failed restoring revision {number}: "):
        if kind == "Deployment":
            present = item["metadata"].get("annotations") or {}
            restored = revision.source["metadata"].get("annotations") or {}
            session.patch(place.path(), "json", undo_patch(present, revision.template, restored), query)
        else:
            session.patch(place.path(), "strategic", revision.source["data"], query)
    return "rolled back"


def _find_revision(found: list[Revision], number: int, item: Object) -> Revision:
    if number:
        for revision in found:
            if revision.number == number:
                return revision
        raise CommandError(f"unable to find specified revision {number} in history")
    if len(found) < 2:
        name = f'deployment "{item["metadata"]["name"]}"'
        none = f"no rollout history found for {name}" if item["kind"] == "Deployment" else ""
        raise CommandError(none or "no last revision to roll back to")
    return found[-2]


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [--to-revision=NUMBER] [flags]",
    help="Return to an earlier revision of a deployment, daemon set or stateful set.",
    run=_undo,
    flags=(
        *PRINT,
        *FILES,
        SELECTOR,
        DRY_RUN,
        Flag("to-revision", "The revision to return to. 0: the last one.", default=0),
    ),
)
