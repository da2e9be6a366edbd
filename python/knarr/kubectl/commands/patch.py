"""kubectl patch: changes fields of an object."""

from typing import Any

from knarr.client.errors import ApiError
from knarr.client.http import PATCH_TYPES
from knarr.codec import JsonError, YamlError, json_loads
from knarr.files.documents import documents as documents_in
from knarr.files.documents import to_utf8
from knarr.files.limits import LimitError
from knarr.files.named_files import checked_documents
from knarr.kubectl.apply.create_patch import json_equal
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, as_command_error, collect_errors, format_open_error, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, name_of, result_printer
from knarr.kubectl.resource.builder import FILES, Item, for_each_object, read_manifests, read_raw_objects
from knarr.kubectl.resource.local_patch import patch_locally
from knarr.kubectl.resource.mutation import RECORD, SUBRESOURCE, field_manager_flag, mutation_params, patch_cause
from knarr.kubectl.session import Object, Session

_TYPES = ("json", "merge", "strategic")
_UNSUPPORTED_MEDIA_TYPE = 415


def _patch(session: Session, line: Line) -> None:
    flags = line.flags
    how = flags.type.lower()
    _validate_flags(line, how)
    body = _read_patch(session, flags)
    params = mutation_params(flags)

    def patch_on_server(item: Item) -> None:
        try:
            result = session.patch(item.place.path(flags.subresource), how, body, params)
        except ApiError as error:
            if error.code != _UNSUPPORTED_MEDIA_TYPE:
                raise
            resource = item.place.served.resource
            kind = f"{resource.group}/{resource.version}, Kind={resource.kind}"
            raise CommandError(f"{PATCH_TYPES[how]} is not supported by {kind}: {error.message}") from None
        show(item.object, patch_cause(session, item.place, params) or result)

    def show_patched(item: Object) -> None:
        with as_command_error(JsonError):
            parsed = json_loads(body) if isinstance(body, bytes) else body
        show(item, patch_locally(item, parsed, how))

    def show(old: Object, new: Object) -> None:
        if flags.output or flags.template:
            result_printer(session, "")(new)
        else:  # unlike other commands, this one does not mention a dry run
            session.say(f"{name_of(new)} patched" + (" (no change)" if json_equal(old, new) else ""))

    if flags.local:
        for _, item in read_raw_objects(session, flags):
            show_patched(item)
        return
    change = patch_on_server if dry_run_mode(flags) != "client" else lambda item: show_patched(item.object)
    if not flags.filename:
        for_each_object(session, line, change)
        return
    errors: list[Exception] = []
    for found in read_manifests(session, flags, errors):
        with collect_errors(errors):
            change(found)
    raise_all(errors)


def _validate_flags(line: Line, how: str) -> None:
    flags = line.flags
    if flags.patch and flags.patch_file:
        raise CommandError("cannot specify --patch and --patch-file together")
    if not flags.patch and not flags.patch_file:
        raise CommandError("must specify --patch or --patch-file containing the contents of the patch")
    if flags.local and line.words:
        raise CommandError("cannot specify --local and server resources")
    if flags.local and dry_run_mode(flags) == "server":
        raise CommandError("cannot specify --local and --dry-run=server - did you mean --dry-run=client?")
    if how not in _TYPES:
        raise CommandError(f'--type must be one of [{" ".join(_TYPES)}], not "{flags.type}"')


def _read_patch(session: Session, flags: Flags) -> Any:
    """Read the patch, which is JSON or YAML. JSON is sent unparsed, because the server reports its syntax errors."""
    try:
        text = to_utf8(session.read_file(flags.patch_file) if flags.patch_file else flags.patch)
    except OSError as error:
        raise CommandError(f"unable to read patch file: {format_open_error(error)}") from None
    with as_command_error(LimitError):
        checked_documents(text, flags.patch_file or "the patch")
    if text.lstrip().startswith(b"{"):
        return text
    with as_command_error(YamlError, f'unable to parse "{flags.patch}": '):
        return next(documents_in(text, odd_spaces=session.is_kubectl), None)


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) (-p PATCH | --patch-file FILE) [flags]",
    help="Change fields of an object. The patch is JSON or YAML with the fields to change.",
    run=_patch,
    flags=(
        Flag("patch", "The patch.", short="p"),
        Flag("patch-file", "A file with the patch."),
        Flag(
            "type",
            "How lists are merged: strategic (by key), merge (replaced), json (a list of operations).",
            "strategic",
        ),
        *PRINT,
        *FILES,
        SUBRESOURCE,
        DRY_RUN,
        RECORD,
        field_manager_flag("kubectl-patch"),
        Flag("local", "Patch the objects in the files and print them, without a server.", default=False),
    ),
)
