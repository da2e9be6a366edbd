"""kubectl create: creates objects from files. Its subcommands build objects from flags instead."""

from knarr.client.errors import ApiError
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE
from knarr.kubectl.printers.output import dry_run_mode, result_printer
from knarr.kubectl.resource import raw
from knarr.kubectl.resource.builder import FILES, SELECTOR, Item, hinting, read_manifests, require_only_files
from knarr.kubectl.resource.editor import LINE_ENDINGS, edit
from knarr.kubectl.resource.mutation import RECORD, mutation_params, with_saved_config, with_source
from knarr.kubectl.session import Object, Place, Session


def _create(session: Session, line: Line) -> None:
    flags = line.flags
    require_only_files(line)
    if flags.raw:
        return raw.send(session, "POST")
    show = result_printer(session, "created")
    how, parameters = dry_run_mode(flags), mutation_params(flags)
    errors: list[Exception] = []
    count = 0

    def create(original: Item, item: Object) -> None:
        place = Place(session.kind_of(item), (item.get("metadata") or {}).get("namespace") or original.place.namespace)
        item = with_saved_config(item, flags)
        show(item if how == "client" else session.ask("POST", place.path(), parameters, item))

    for each in read_manifests(session, flags, errors):
        count += 1
        try:
            if flags.edit:
                edit(session, [each], create, creates=True)
            else:
                with hinting(session, each.source, each.object):
                    create(each, each.object)
        except ApiError as error:
            errors.append(with_source(error, "creating", each.source))
    raise_all(errors)
    if not count:
        raise CommandError("no objects passed to create")


COMMAND = Command(
    usage="-f FILE [flags]",
    help="Create the objects in files. The commands below make objects without a file.",
    run=_create,
    flags=(
        *FILES,
        SELECTOR,
        *CREATE,
        raw.RAW,
        RECORD,
        LINE_ENDINGS,
        Flag("edit", "Open each object in an editor first.", default=False),
    ),
)
