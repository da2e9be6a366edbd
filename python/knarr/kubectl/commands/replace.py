"""kubectl replace: makes objects exactly as they are in files."""

from contextlib import suppress

from knarr.client.errors import ApiError, NotFound
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, result_printer, without_metadata
from knarr.kubectl.resource import raw
from knarr.kubectl.resource.builder import FILES, Item, hinting, read_manifests
from knarr.kubectl.resource.delete import DELETE_FLAGS, DeleteOptions, delete_objects, wait_for_deletions
from knarr.kubectl.resource.mutation import (
    RECORD,
    SAVE_CONFIG,
    SUBRESOURCE,
    VALIDATE,
    field_manager_flag,
    mutation_params,
    require_name,
    with_saved_config,
    with_source,
)
from knarr.kubectl.session import Object, Place, Session

_DELETE_TIMEOUT_SECONDS = 300.0  # how long --force waits for a deletion, in seconds


def _replace(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.raw:
        return raw.send(session, "PUT")
    _validate_flags(flags)
    errors: list[Exception] = []
    if flags.force:
        items = list(read_manifests(session, flags, errors))
        raise_all(errors)
        return _recreate(session, items)
    show = result_printer(session, "replaced")
    params, dry = mutation_params(flags), dry_run_mode(flags)
    for item in read_manifests(session, flags, errors):
        wanted = with_saved_config(item.object, flags)
        try:
            with hinting(session, item.source, item.object):
                show(wanted if dry == "client" else _put(session, item.place, wanted, params))
        except (ApiError, CommandError) as error:
            errors.append(with_source(error, "replacing", item.source))
    raise_all(errors)


def _validate_flags(flags: Flags) -> None:
    if not flags.filename:
        raise CommandError("must specify one of -f and -k")
    if flags.grace_period >= 0 and not flags.force:
        raise CommandError("--grace-period must have --force specified")
    if flags.timeout and not flags.force:
        raise CommandError("--timeout must have --force specified")
    if flags.force and dry_run_mode(flags) != "none":
        raise CommandError("--dry-run can not be used when --force is set")


def _put(session: Session, place: Place, wanted: Object, params: dict[str, str]) -> Object:
    """Replace the object. If the file has no resourceVersion, use the current one."""
    require_name(place)
    path = place.path(session.flags.subresource)
    if not wanted["metadata"].get("resourceVersion"):
        with suppress(ApiError):  # the PUT below reports the error
            version = session.get(path)["metadata"]["resourceVersion"]
            wanted = wanted | {"metadata": wanted["metadata"] | {"resourceVersion": version}}
    replaced: Object = session.ask("PUT", path, params, wanted)
    return replaced


def _recreate(session: Session, items: list[Item]) -> None:
    """Delete the objects and create them anew."""
    flags = session.flags
    errors: list[Exception] = []
    how = DeleteOptions.of(session, flags, flags.grace_period or 1)  # a grace period of 0 could lose data
    deleted = delete_objects(session, [(item.place, item.source) for item in items], how, errors)
    raise_all([error for error in errors if not isinstance(error, NotFound)])
    wait_for_deletions(session, deleted, flags.timeout or _DELETE_TIMEOUT_SECONDS)
    show = result_printer(session, "replaced")
    params = mutation_params(flags)
    errors.clear()
    for item in items:
        wanted = with_saved_config(item.object, flags)
        path = item.place.served.resource.path(item.place.namespace)
        try:
            with hinting(session, item.source, item.object):
                show(session.ask("POST", path, params, without_metadata(wanted, "resourceVersion")))
        except ApiError as error:
            errors.append(error)
    raise_all(errors)


COMMAND = Command(
    usage="-f FILE [flags]",
    help="Make objects exactly as they are in files. Fields that are not in the files are gone.",
    run=_replace,
    flags=(
        *PRINT,
        *FILES,
        DRY_RUN,
        VALIDATE,
        SAVE_CONFIG,
        RECORD,
        SUBRESOURCE,
        field_manager_flag("kubectl-replace"),
        Flag("force", "Delete the objects and create them anew.", default=False),
        *DELETE_FLAGS,
        Flag("wait", "Has no effect: --force always waits until the objects are gone.", default=False),
        raw.RAW,
    ),
)
