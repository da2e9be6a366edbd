"""Changes objects that exist: fetches all of them first, changes copies, and sends the differences."""

import re
from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import replace
from typing import Final

from knarr.client.errors import ApiError
from knarr.codec import ProtobufError, protobuf_decode, protobuf_encode
from knarr.conventions.workload_kinds import POD_SPEC_PATHS
from knarr.kubectl.apply.create_patch import two_way_strategic_patch
from knarr.kubectl.apply.patch_schema import find_schema
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import typed_printer
from knarr.kubectl.printers.output import DRY_RUN, PRINT, Printer, dry_run_mode, name_of
from knarr.kubectl.resource.builder import ALL, FILES, SELECTOR, Item, fetch_items, find_places, read_raw_objects
from knarr.kubectl.resource.mutation import RECORD, field_manager_flag, mutation_params, record_cause
from knarr.kubectl.session import Object, Session

#: Flags of every `set` command.
SET_FLAGS: Final = (
    *PRINT,
    *FILES,
    ALL,
    SELECTOR,
    DRY_RUN,
    RECORD,
    field_manager_flag("kubectl-set"),
    Flag("local", "Only change and print the objects in the files of -f, without a server.", default=False),
)
CONTAINERS: Final = Flag("containers", "The containers to change; * stands for any letters.", "*", short="c")

_LOCAL_NEEDS_FILES: Final = """error: you must specify resources by --filename when --local is set.
Example resource specifications include:
   '-f rsrc.yaml'
   '--filename=rsrc.json'"""

Mutator = Callable[[Object], None]


def fetch_all(session: Session, line: Line, *, lists: bool = False) -> tuple[list[Item], list[Exception]]:
    """The current state of all objects that the command line names, and the errors of those that could not be
    fetched."""
    items: list[Item] = []
    errors: list[Exception] = []
    for place in find_places(session, line, lists=lists, errors=errors):
        try:
            items += fetch_items(session, place, line.flags)
        except ApiError as error:
            errors.append(error)
    return items, errors


def strategic_diff(before: Object, after: Object) -> Object:
    """The strategic merge patch between two states of an object of a built-in kind."""
    known = find_schema(before["apiVersion"], before["kind"])
    assert known is not None, before["kind"]
    return two_way_strategic_patch(known, before, after)


def set_fields(
    session: Session,
    line: Line,
    resources: list[str],
    change: Mutator,
    *,
    done: str,
    failure: str,
    always: bool = False,
) -> None:
    """Run a `set` command on the objects named by `resources`.

    `change` edits each object in place, and the difference is sent as a patch. With `always`, an empty patch is sent
    too. Raises the errors of all objects.
    """
    flags = line.flags
    show = typed_printer(session, done)
    how = dry_run_mode(flags)
    if flags.local and how == "server":
        raise CommandError("cannot specify --local and --dry-run=server - did you mean --dry-run=client?")
    if flags.all and flags.selector:
        raise CommandError("cannot set --all and --selector at the same time")
    if flags.local:
        _set_local(session, flags, resources, change, show)
        return
    items, errors = fetch_all(session, replace(line, words=resources))
    raise_all(errors)
    for place, before, _ in items:
        after = deepcopy(before)
        try:
            change(after)
        except CommandError as error:
            errors.append(CommandError(_error_message(f"{place.served.resource.plural}/{place.name}", error)))
            continue
        record_cause(session, after)
        patch = strategic_diff(before, after)
        if not patch and not always:
            continue
        if how != "client":
            try:
                after = session.patch(place.path(), "strategic", patch, mutation_params(flags))
            except ApiError as error:
                errors.append(CommandError(f"{failure}{error.message}") if failure else error)
                continue
        show(after)
    raise_all(errors)


def _set_local(session: Session, flags: Flags, resources: list[str], change: Mutator, show: Printer) -> None:
    if resources or not flags.filename:
        raise CommandError(_LOCAL_NEEDS_FILES)
    errors: list[Exception] = []
    for source, document in read_raw_objects(session, flags):
        try:
            item = _as_typed(document)
        except ProtobufError as error:
            reason = str(error).removeprefix("protobuf: ")
            errors.append(CommandError(f'error: unable to decode "{source}": {reason}'))
            continue
        before = deepcopy(item)
        try:
            change(item)
        except CommandError as error:
            name = name_of(item) + ("\n" if "/" in item["apiVersion"] else "")  # kubectl breaks the line there
            errors.append(CommandError(_error_message(name, error)))
            continue
        record_cause(session, item)
        if item != before:
            show(_as_typed(item))
    raise_all(errors)


def _as_typed(item: Object) -> Object:
    """The object as Kubernetes' Go types serialize it, including empty fields such as `status: {}`.

    Raises ProtobufError for a field of the wrong type, or a kind that is not built in.
    """
    typed: Object = protobuf_decode(protobuf_encode(item))
    return typed


def _error_message(name: str, error: CommandError) -> str:
    text = str(error)
    return text if text.startswith("error: ") else f"error: {name} {text}\n"


# ---- pods ----


def pod_spec(item: Object) -> Object:
    """The spec of a pod, or of a workload's pod template. Raises CommandError."""
    path = POD_SPEC_PATHS.get(item["kind"])
    if path is None:
        version = item["apiVersion"].rpartition("/")[2]
        raise CommandError(f"the object is not a pod or does not have a pod template: *{version}.{item['kind']}")
    found = item
    for name in path:
        found = found.setdefault(name, {})
    return found


def matching_containers(spec: Object, pattern: str) -> Iterator[Object]:
    """The containers whose names match --containers."""
    expression = ".*".join(map(re.escape, pattern.split("*")))
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        if re.fullmatch(expression, container["name"]):
            yield container
