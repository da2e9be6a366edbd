"""kubectl create: creates the objects in files. Its subcommands make the objects themselves."""

from __future__ import annotations

from knarr.client.errors import ApiError
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE
from knarr.kubectl.printers.output import dry_run, printer
from knarr.kubectl.resource import raw
from knarr.kubectl.resource.builder import FILES, SELECTOR, manifests
from knarr.kubectl.resource.mutation import query, saved, sourced
from knarr.kubectl.session import Session


def _create(session: Session, line: Line) -> None:
    flags = line.flags
    if line.words:
        raise line.misused(f"Unexpected args: [{' '.join(line.words)}]")
    if not flags.filename:
        raise CommandError("must specify one of -f and -k")
    if flags.raw:
        return raw.send(session, "POST")
    show = printer(session, "created")
    how, parameters = dry_run(flags), query(flags)
    errors: list[Exception] = []
    count = 0
    for place, item, source in manifests(session, flags, errors):
        item = saved(item, flags)
        if how != "client":
            path = place.served.resource.path(place.namespace)
            try:
                item = session.ask("POST", path, parameters, item)
            except ApiError as error:
                errors.append(sourced(error, "creating", source))
                continue
        count += 1
        show(item)
    raise_all(errors)
    if not count:
        raise CommandError("no objects passed to create")


COMMAND = Command(
    usage="-f FILE [flags]",
    help="Create the objects in files. The commands below make objects without a file.",
    run=_create,
    flags=(*FILES, SELECTOR, *CREATE, raw.RAW),
)
