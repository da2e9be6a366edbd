"""Lets the user change objects in an editor, until the server accepts them or the user gives up.

Source: kubectl `pkg/cmd/util/editor`.
"""

import os
import shlex
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import dropwhile
from pathlib import Path
from typing import Any, Final

from knarr.client.errors import ApiError, Invalid, NotFound
from knarr.codec import CodecError, YamlError, yaml_load_all
from knarr.files.documents import documents as read_documents
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file
from knarr.kits.text.decoding import decode_text
from knarr.kubectl.apply.create_patch import json_equal
from knarr.kubectl.errors import CommandError, Exit, join_messages
from knarr.kubectl.flags import Flag
from knarr.kubectl.printers.output import encode, without_metadata
from knarr.kubectl.resource.builder import Item
from knarr.kubectl.session import Object, Place, Session

_HEAD: Final = """\
# Please edit the object below. Lines beginning with a '#' will be ignored,
# and an empty file will abort the edit. If an error occurs while saving this file will be
# reopened with the relevant failures.
#
"""
LINE_ENDINGS: Final = Flag("windows-line-endings", "End the lines in the editor with CRLF.", default=False)
IDENTITY_CHANGED: Final = "At least one of apiVersion, kind and name was changed"
_SHELL_CHARACTERS: Final = "\"'\\"


@dataclass
class _EditResult:
    """The result of one attempt."""

    reasons: list[str] = field(default_factory=list)  # errors to show as comments when the editor reopens
    retryable: bool = False
    missing: bool = False


Submit = Callable[[Item, Object], None]
"""Send a changed object: the original, and the new state. Raises ApiError, which lets the user try again, or
CommandError."""


def edit(session: Session, items: Sequence[Item], submit: Submit, head: str = _HEAD, *, creates: bool = False) -> None:
    """Open the objects in an editor, and submit the changes. With `creates`, the single object does not exist yet, so
    its name may change. Raises CommandError, Exit."""
    output = session.flags.output if session.flags.output in ("json", "kyaml") else "yaml"
    shown = [without_metadata(item.object, "managedFields") for item in items]
    whole = shown[0] if len(shown) == 1 else {"apiVersion": "v1", "kind": "List", "metadata": {}, "items": shown}
    original = text = encode(whole, output)
    results = _EditResult()
    path: Path | None = None
    while True:
        comments = head + "".join(results.reasons) if output != "json" else ""
        previous, old = text, path
        text, path = _launch_editor(session, comments + text, "json" if output == "json" else "yaml")
        try:
            if results.reasons and _equal_ignoring_comments(previous, text):
                raise CommandError("Edit cancelled, no valid changes were saved.")
            if old is not None:
                old.unlink(missing_ok=True)
            results = _EditResult()
            documents = _parse_edits(text, items[0].place, results, session)
            if not results.reasons:
                if _equal_ignoring_comments(original, text):
                    path.unlink()
                    return session.warn("Edit cancelled, no changes made.")
                _submit_all(session, items, documents, submit, results, creates)
        except CommandError, ApiError:
            session.warn(f'A copy of your changes has been stored to "{path}"')
            raise
        if results.retryable:
            session.warn(
                f"You can run `{session.program} replace -f {shlex.quote(str(path))}` to try this update again."
            )
            raise Exit(1)
        if results.missing:
            session.warn(f'The edits you made on deleted resources have been saved to "{path}"')
            raise Exit(1)
        if not results.reasons:
            return path.unlink()
        text = _without_header(text)


def _parse_edits(text: str, place: Place, results: _EditResult, session: Session) -> list[Object]:
    """Parse the edited objects. Errors are added to `results`, which reopens the editor."""
    documents, problems = [], ["invalid object to validate"]
    try:
        documents = list(read_documents(text, odd_spaces=True))
        if documents and isinstance(documents[0], dict):
            problems = [f"{name} not set" for name in ("apiVersion", "kind") if documents[0].get(name) is None]
    except YamlError as error:
        problems = [str(error)]
    if problems:
        cause = f'<nil>: Invalid value: "The edited file failed validation": {join_messages(problems)}'
        _record_rejection(session, place, [cause], results)
        return []
    found = [item for each in documents for item in (each["items"] if each["kind"] == "List" else [each])]
    try:
        for item in found:
            session.kind_of(item, "edited-file")
    except CommandError as error:
        results.reasons.append(_format_error_comment(f"The edited file had a syntax error: {error}", []))
    return found


def _submit_all(
    session: Session,
    items: Sequence[Item],
    documents: list[Object],
    submit: Submit,
    results: _EditResult,
    creates: bool,
) -> None:
    by_identity = {repr(_identity(item.object)): item for item in reversed(items)}
    for document in documents:
        item = items[0] if creates else by_identity.get(repr(_identity(document)))
        if item is None:
            raise CommandError(IDENTITY_CHANGED)
        try:
            submit(item, document)
        except Invalid as error:
            causes = [f"{cause.get('field', '')}: {cause.get('message', '')}" for cause in error.causes()]
            _record_rejection(session, item.place, causes, results)
        except NotFound:
            session.warn(f"error: {_display_name(item.place)} could not be found on the server")
            results.missing = True
        except ApiError as error:
            session.warn(f"error: {_display_name(item.place)} could not be patched: {error.message}")
            results.retryable = True


def _identity(item: Object) -> tuple[Any, ...]:
    """Identify an object by its uid, or else by kind, namespace and name. A last-applied configuration has no uid."""
    meta = item.get("metadata") or {}
    uid = meta.get("uid")
    return (uid,) if uid else (item.get("kind"), meta.get("namespace"), meta.get("name"))


def _record_rejection(session: Session, place: Place, causes: list[str], results: _EditResult) -> None:
    session.warn(f"error: {_display_name(place)} is invalid")
    results.reasons.append(_format_error_comment(f"{_display_name(place)} was not valid", causes))


def _display_name(place: Place) -> str:
    return f'{place.served.resource.group_resource} "{place.name}"'


def _format_error_comment(head: str, others: list[str]) -> str:
    lines = [f"{head}:" if others else head, *(f"* {other}" for other in others)]
    return "".join("# " + line.rstrip("\n").replace("\n", "\n# ") + "\n" for line in lines) + "#\n"


def _equal_ignoring_comments(left: str, right: str) -> bool:
    try:
        return json_equal(yaml_load_all(left), yaml_load_all(right))
    except CodecError:
        return _without_header(left) == _without_header(right)


def _without_header(text: str) -> str:
    """Remove only the comments at the top, because a later '#' line may be part of a string, such as a script."""
    return "".join(dropwhile(lambda line: line.lstrip()[:1] in ("", "#"), text.splitlines(keepends=True)))


# ---- the editor ----


def _launch_editor(session: Session, text: str, suffix: str) -> tuple[str, Path]:
    """Open an editor with a new file. Returns the changed text and the file. Raises CommandError."""
    with tempfile.NamedTemporaryFile(prefix=f"{session.program}-edit-", suffix=f".{suffix}", delete=False) as file:
        file.write((text.replace("\n", "\r\n") if session.flags.windows_line_endings else text).encode())
    command = os.environ.get("KUBE_EDITOR") or os.environ.get("EDITOR") or "vi"
    if " " in command and any(char in command for char in _SHELL_CHARACTERS):
        words = [os.environ.get("SHELL") or "/bin/bash", "-c", f'{command} "{file.name}"']
    else:
        words = [*command.split(" "), file.name]
    try:
        subprocess.run(words, check=True)
    except FileNotFoundError:
        raise CommandError(f'unable to launch the editor "{command}"') from None
    except subprocess.CalledProcessError:
        raise CommandError(f'there was a problem with the editor "{command}"') from None
    path = Path(file.name)
    return decode_text(read_file(path, LARGE_FILE_BYTES_MAX), "replace").replace("\r\n", "\n"), path
