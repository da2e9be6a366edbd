"""Shared code for the commands that change objects: flags, query parameters, and messages that name an object's
file."""

from typing import Final

from knarr.client.errors import ApiError, ConnectionFailed
from knarr.codec import json_dumps
from knarr.kits.text.gofmt import sort_keys
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import dry_run_mode
from knarr.kubectl.session import Object, Place, Session

VALIDATE: Final = Flag(
    "validate", "What to do about unknown fields: strict (refuse), warn or ignore.", "strict", bare="strict"
)
SAVE_CONFIG: Final = Flag("save-config", "Remember this configuration in the object, for `apply`.", default=False)
RECORD: Final = Flag(
    "record", "Deprecated. Store this command in the annotation kubernetes.io/change-cause.", default=False
)
SUBRESOURCE: Final = Flag("subresource", "Change this subresource: status, scale, resize.")

#: The annotation with the configuration that was applied last.
LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"

_VALIDATIONS: Final = {"strict": "Strict", "true": "Strict", "warn": "Warn", "ignore": "Ignore", "false": "Ignore"}


def field_manager_flag(name: str) -> Flag:
    return Flag("field-manager", "The name that will own the changed fields.", name)


def mutation_params(flags: Flags) -> dict[str, str]:
    """The parameters of a request that changes something. Raises CommandError."""
    found = {}
    if "field-manager" in flags:
        found["fieldManager"] = flags.field_manager
    if "validate" in flags:
        if flags.validate not in _VALIDATIONS:
            known = "strict (or true), warn, ignore (or false)"
            raise CommandError(f'invalid - validate option "{flags.validate}"; must be one of: {known}')
        found["fieldValidation"] = _VALIDATIONS[flags.validate]
    if dry_run_mode(flags) == "server":
        found["dryRun"] = "All"
    return found


def change_cause(line: Line) -> str:
    """The command line for --record, with credentials redacted."""
    flags = (f"--{name}={'CLASSIFIED' if name in ('password', 'token') else text}" for name, text in line.flags.typed)
    return " ".join([line.command, *line.words, *flags])


def record_cause(session: Session, item: Object) -> Object:
    """With --record, annotate the object in place. Returns it."""
    if session.change_cause:
        meta = item["metadata"]
        meta["annotations"] = (meta.get("annotations") or {}) | {"kubernetes.io/change-cause": session.change_cause}
    return item


def patch_cause(session: Session, place: Place, params: dict[str, str]) -> Object | None:
    """With --record, annotate the stored object, and return it. Raises ApiError."""
    if not session.change_cause:
        return None
    return session.patch(place.path(), "merge", record_cause(session, {"metadata": {}}), params)


def require_name(place: Place) -> None:
    """Raise CommandError for a place without a name, because its path would address the whole collection."""
    if not place.name:
        raise CommandError("resource name may not be empty")


def warn_if_deleting(session: Session, item: Object) -> None:
    meta = item.get("metadata") or {}
    if meta.get("deletionTimestamp"):
        session.warn(f"Warning: Detected changes to resource {meta['name']} which is currently being deleted.")


def with_source(error: Exception, verb: str, source: str) -> Exception:
    """Add the name of the object's file to an error message."""
    if not source:
        return error
    if isinstance(error, ApiError) and not isinstance(error, ConnectionFailed):
        message = f'error when {verb} "{source}": {error.message}'
        return type(error)(error.code, error.reason, message, error.details)
    return CommandError(f'error when {verb} "{source}": {error}')


def describe_place(place: Place) -> str:
    """The long form of an object's place, for messages."""
    resource = place.served.resource
    version = f"{resource.group}/{resource.version}"
    return (
        f'Resource: "{version}, Resource={resource.plural}", GroupVersionKind: "{version}, Kind={resource.kind}"\n'
        f'Name: "{place.name}", Namespace: "{place.namespace}"'
    )


def compact_json(value: object) -> str:
    """Encode a value as one line of JSON, with sorted fields."""
    return json_dumps(sort_keys(value)).decode()


# ---- the last-applied annotation ----


def without_last_applied(item: Object) -> Object:
    meta = item.get("metadata") or {}
    annotations = {name: text or "" for name, text in (meta.get("annotations") or {}).items() if name != LAST_APPLIED}
    return item | {"metadata": meta | {"annotations": annotations}}


def with_last_applied(item: Object) -> Object:
    """The object with its own configuration stored in the last-applied annotation."""
    item = without_last_applied(item)
    meta = item["metadata"]
    annotations = meta["annotations"] | {LAST_APPLIED: compact_json(item) + "\n"}
    return item | {"metadata": meta | {"annotations": annotations}}


def last_applied(item: Object) -> str:
    """The last-applied annotation, or "" if there is none."""
    text: str = ((item.get("metadata") or {}).get("annotations") or {}).get(LAST_APPLIED) or ""
    return text


def with_saved_config(item: Object, flags: Flags) -> Object:
    """Refresh the last-applied annotation if --save-config is set or the object already has it."""
    return with_last_applied(item) if flags.save_config or last_applied(item) else item
