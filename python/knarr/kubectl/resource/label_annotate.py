"""What `label` and `annotate` have in common: which objects get which changes.

Sources: kubectl `pkg/cmd/label/label.go`, `pkg/cmd/annotate/annotate.go`, and GetResourcesAndPairs.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from knarr.kits.system.presence import is_dir
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, without_metadata
from knarr.kubectl.resource.builder import (
    ALL,
    ALL_NAMESPACES,
    FIELD_SELECTOR,
    FILES,
    SELECTOR,
    Item,
    for_each_object,
    read_raw_objects,
)
from knarr.kubectl.resource.mutation import RECORD, mutation_params
from knarr.kubectl.session import Object, Params, Session

METADATA_FLAGS: Final = (
    *PRINT,
    *FILES,
    SELECTOR,
    FIELD_SELECTOR,
    ALL,
    ALL_NAMESPACES,
    DRY_RUN,
    RECORD,
    Flag("overwrite", "Also change what already has another value.", default=False),
    Flag("list", "Print what the objects have.", default=False),
    Flag("local", "Change the objects in the files and print them, without a server.", default=False),
    Flag("resource-version", "Only change the object if this is its version."),
)


class MetadataChanges(NamedTuple):
    """Changes to labels or annotations."""

    set: dict[str, str]  # new values by name
    remove: list[str]

    def applied(self, item: Object, field: str, version: str) -> Object:
        """Return the object with its `labels` or `annotations` changed. A `version` becomes its resourceVersion."""
        meta = item.get("metadata") or {}
        values = {name: value for name, value in (meta.get(field) or {}).items() if name not in self.remove} | self.set
        meta = meta | {field: values}
        return item | {"metadata": meta | {"resourceVersion": version} if version else meta}


def without_version(item: Object) -> Object:
    """Remove resourceVersion, so that a patch computed against this object always includes the new version."""
    return without_metadata(item, "resourceVersion")


def change_objects(
    session: Session, line: Line, patch: Callable[[Item, Params], None], preview: Callable[[Object], None]
) -> None:
    """Call `patch` with each object and the request's parameters.

    With --local, --list or --dry-run=client, call `preview` instead.
    """
    flags = line.flags
    if flags.resource_version and not _names_single_object(line):
        raise CommandError("--resource-version may only be used with a single resource")
    params = mutation_params(flags)
    if flags.local:
        for _, item in read_raw_objects(session, flags):
            preview(item | {"metadata": item.get("metadata") or {}})
    elif flags.list or dry_run_mode(flags) == "client":
        for_each_object(session, line, lambda item: preview(item.object))
    else:
        for_each_object(session, line, lambda item: patch(item, params))


def split_arguments(words: Sequence[str], what: str) -> tuple[list[str], list[str]]:
    """The words that name objects, and those that are changes: `a=b` or `a-`. Raises CommandError."""
    changes = [word for word in words if ("=" in word and word[0] != "=") or (word.endswith("-") and word != "-")]
    first = words.index(changes[0]) if changes else len(words)
    late = next((word for word in words[first:] if word not in changes), None)
    if late is not None:
        raise CommandError(f"all resources must be specified before {what} changes: {late}")
    return list(words[:first]), changes


def validate_arguments(flags: Flags, resources: Sequence[str], changes: MetadataChanges, what: str, file: str) -> None:
    """Validate the arguments. `file` is the example name in error messages. Raises CommandError."""
    if flags.list and flags.output:
        raise CommandError("--list and --output may not be specified together")
    for other in ("selector", "field-selector"):
        if flags.all and getattr(flags, other):
            raise CommandError(f"cannot set --all and --{other} at the same time")
    files = f"-f {file}.yaml or --filename={file}.json"
    if flags.local:
        if dry_run_mode(flags) == "server":
            raise CommandError("cannot specify --local and --dry-run=server - did you mean --dry-run=client?")
        if resources:
            raise CommandError(f"can only use local files by {files} when --local=true is set")
        if not flags.filename:
            raise CommandError(f"one or more files must be specified as {files}")
    elif not resources and not flags.filename:
        raise CommandError("one or more resources must be specified as <resource> <name> or <resource>/<name>")
    if not changes.set and not changes.remove and not flags.list:
        raise CommandError(f"at least one {what} update is required")


def _names_single_object(line: Line) -> bool:
    """Whether the command line can only mean one object."""
    flags, words = line.flags, line.words
    if flags.filename:
        names = flags.filename
        return len(names) == 1 and names[0] != "-" and not is_dir(Path(names[0]))
    selected = flags.all or flags.selector or flags.field_selector
    return not selected and len(words) == (1 if "/" in words[0] else 2) and "," not in words[0]


def show_list(session: Session, line: Line, item: Object, what: str) -> None:
    """Print the object's `labels` or `annotations` for --list."""
    indent = ""
    if not _names_single_object(line):
        group = item["apiVersion"].rpartition("/")[0]
        session.say(f"Listing {what} for {item['kind']}.{group}/{item['metadata']['name']}:")
        indent = " "
    for name, value in sorted(item["metadata"][what].items()):
        session.say(f"{indent}{name}={value}")
