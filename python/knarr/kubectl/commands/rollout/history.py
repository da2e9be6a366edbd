"""kubectl rollout history: the revisions that `rollout undo` can return to."""

from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import typed_printer
from knarr.kubectl.printers.output import PRINT, result_printer
from knarr.kubectl.printers.tabwriter import align_columns
from knarr.kubectl.resource.builder import FILES, SELECTOR, Item, for_each_object
from knarr.kubectl.session import Object, Session
from knarr.kubectl.workloads.rollouts import (
    CAUSE,
    Revision,
    check_kind,
    describe_template,
    list_revisions,
    require_resource,
)


def _history(session: Session, line: Line) -> None:
    require_resource(line)
    wanted = line.flags.revision
    if wanted < 0:
        raise CommandError(f"revision must be a positive integer: {wanted}")

    def show(item: Item) -> None:
        check_kind(item.place, "history", "history viewer")
        found = list_revisions(session, item.place, item.object)
        chosen = [each for each in found if wanted in (0, each.number)]
        if found and not chosen:
            raise CommandError("unable to find the specified revision")
        if line.flags.output:
            for each in chosen:
                typed_printer(session, "")(_object_at_revision(item.object, each))
        else:
            suffix = f"with revision #{wanted}" if wanted else ""
            result_printer(session, f"{suffix}\n{_format_history(chosen, detailed=bool(wanted))}")(item.object)

    for_each_object(session, line, show, lists=True)


def _format_history(found: list[Revision], *, detailed: bool) -> str:
    if not found:
        return "No rollout history found."
    if detailed:
        template, cause = found[0].template, found[0].cause
        if "revision" not in found[0].source and cause:  # the revision is a ReplicaSet
            meta = template.get("metadata") or {}
            template |= {"metadata": meta | {"annotations": (meta.get("annotations") or {}) | {CAUSE: cause}}}
        return describe_template(template)
    rows = [f"{each.number}\t{each.cause or '<none>'}" for each in found]
    return align_columns("\n".join(["REVISION\tCHANGE-CAUSE", *rows])) + "\n"


def _object_at_revision(item: Object, revision: Revision) -> Object:
    """The ReplicaSet of a Deployment's revision. For other kinds, the object as it was at that revision."""
    if "revision" not in revision.source:
        return revision.source
    return item | {"spec": item["spec"] | {"template": revision.template}}


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [--revision=NUMBER] [flags]",
    help="Print the revisions of a deployment, daemon set or stateful set.",
    run=_history,
    flags=(
        *PRINT,
        *FILES,
        SELECTOR,
        Flag("revision", "Print the pods of this revision.", default=0),
    ),
)
