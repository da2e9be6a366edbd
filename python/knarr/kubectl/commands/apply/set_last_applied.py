"""kubectl apply set-last-applied: sets the last-applied annotation from files, and changes nothing else."""

from knarr.client.errors import ApiError, NotFound
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, result_printer
from knarr.kubectl.resource.builder import FILES, NO_RESOURCES_MESSAGE, read_manifests
from knarr.kubectl.resource.mutation import LAST_APPLIED, compact_json, describe_place, last_applied, with_source
from knarr.kubectl.session import Object, Place, Session


def _set_last_applied(session: Session, line: Line) -> None:
    flags = line.flags
    how = dry_run_mode(flags)
    show = result_printer(session, "configured")
    changes: list[tuple[Place, Object, str]] = []
    if not flags.filename:
        raise CommandError(NO_RESOURCES_MESSAGE)
    for item in read_manifests(session, flags):
        text = compact_json(item.object) + "\n"
        try:
            live = session.get(item.place.path())
        except NotFound:
            raise
        except ApiError as error:
            verb = f"retrieving current configuration of:\n{describe_place(item.place)}\nfrom server for:"
            raise with_source(error, verb, item.source) from None
        before = last_applied(live)
        if not before and not flags.create_annotation:
            raise CommandError(
                f"no last-applied-configuration annotation found on resource: {item.place.name}, to create the "
                "annotation, run the command with --create-annotation"
            )
        if before == text:
            session.say(f"set-last-applied {item.place.name}: no changes required.")
        else:
            changes.append((item.place, live, text))
    for place, live, text in changes:
        patch = {"metadata": {"annotations": {LAST_APPLIED: text}}}
        params = {"dryRun": "All"} if how == "server" else {}
        show(live if how == "client" else session.patch(place.path(), "merge", patch, params))


COMMAND = Command(
    usage="-f FILE [flags]",
    help="Remember files as the configuration that was applied last. Nothing else changes.",
    run=_set_last_applied,
    flags=(
        *PRINT,
        *FILES,
        DRY_RUN,
        Flag("create-annotation", "Also do this for objects that were never applied.", default=False),
    ),
)
