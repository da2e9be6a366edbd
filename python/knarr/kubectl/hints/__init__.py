"""Adds hints to an error about an object: where the mistake is in the file, and how to correct it.

This package is imported only when something has failed.

The server's errors use Go's wording, and some name no field. So field_types.py compares the object with its kind's
fields, causes.py explains the field errors of the server's validation, and locations.py finds the lines. A hint never
shows a value that could be a password.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import islice
from typing import Any, Final

from knarr.client.errors import ApiError, Conflict, ConnectionFailed, Forbidden, Unauthorized
from knarr.codec import YamlError
from knarr.files.documents import documents, to_utf8
from knarr.files.field_paths import format_path
from knarr.files.odd_spaces import OddSpace, find_odd_space
from knarr.kubectl.hints import causes, field_names, field_types, identity
from knarr.kubectl.hints.locations import Location, locate
from knarr.kubectl.hints.mistake import Mistake
from knarr.kubectl.session import Session

_HINTS_MAX: Final = 20
_MISTAKES_MAX: Final = 1000  # Finding the line of one mistake may take a search through the whole object.
_INDENTATION: Final = "check that this line and the next ones are indented like their neighbours"
_STAR: Final = "put a value that begins with * or & in quotes"
#: Maps a phrase in the YAML parser's error message to the usual fix.
_SYNTAX_CURES: Final = {
    "mapping values are not allowed": "check the indentation, and put a value with `: ` in quotes",
    "could not find expected ':'": "a key needs a colon and a space after it",
    "did not find expected key": _INDENTATION,
    "did not find expected '-'": _INDENTATION,
    "block sequence entries are not allowed": "begin the list on a new line, or put the value in quotes",
    "unexpected end of stream": "close the quotes",
    "unknown escape": "put a value with a backslash in single quotes",
    "invalid map key": "fill in the template's {{ }} first, or put the value in quotes",
    "unknown anchor": _STAR,
    "expected alphabetic or numeric character": _STAR,
}


def add_hints(session: Session, source: str, document: Any, error: Exception) -> None:
    """Add hints for an error to the session. The error is about one document, or is a YamlError of the whole file."""
    if len(session.hints) >= _HINTS_MAX:
        return
    data, odd = _examine(session.manifests.get(source, b""))
    name = "standard input" if source == "STDIN" else source
    hints: list[str] = []
    if odd:
        hints.append(f"{name}, line {odd.line}: {odd.problem}")
    elif isinstance(error, YamlError):
        hints += _syntax_hints(name, data)
    elif mistakes := list(islice(_find_mistakes(session, document, error), _MISTAKES_MAX)):
        # Give no line numbers for kustomize's output, because it is not in any file.
        is_built = "kustomize" in session.flags and session.flags.kustomize
        location = None if is_built else locate(data, document)
        hints += _format_mistakes(name, document, location, mistakes)
    session.hints[:] = list(dict.fromkeys([*session.hints, *hints]))[:_HINTS_MAX]


@lru_cache(maxsize=1)
def _examine(content: bytes) -> tuple[bytes, OddSpace | None]:
    """A file as UTF-8, and its first odd space. Each of the file's objects may ask for these."""
    data = to_utf8(content)
    return data, find_odd_space(data)


def _syntax_hints(name: str, data: bytes) -> Iterator[str]:
    """The hints for a syntax error.

    kubectl's error counts lines from the last `---`, so this parses the file again to get the real line number.
    """
    try:
        list(documents(data))
    except YamlError as error:
        parts = re.fullmatch(r"(?:yaml: )?(?:line (\d+): )?(.*)", str(error), re.DOTALL)
        assert parts is not None
        problem = re.sub(r"(?s)(?<=unknown anchor).*", "", parts[2])  # The anchor's name may be a password.
        cure = next((f"; {cure}" for words, cure in _SYNTAX_CURES.items() if words in problem), "")
        yield f"{name}{f', line {parts[1]}' if parts[1] else ''}: {problem}{cure}"


def _find_mistakes(session: Session, document: Any, error: Exception) -> Iterator[Mistake]:
    if isinstance(error, ConnectionFailed | Unauthorized | Forbidden | Conflict):
        return
    if not isinstance(document, dict):
        yield Mistake((), "expected an object with apiVersion, kind and metadata; separate objects with a line `---`")
        return
    if named := list(causes.mistakes_of(session, document, error) if isinstance(error, ApiError) else ()):
        yield from named
        return
    yield from identity.mistakes_of(session, document, error)
    is_strict = "validate" in session.flags and session.flags.validate in ("strict", "true")
    yield from field_types.mistakes_of(document, with_unknown_fields=is_strict)
    if isinstance(error, ApiError) and not field_types.is_built_in(document):
        yield from field_names.custom_mistakes(session, document, error.message)


def _format_mistakes(name: str, document: Any, location: Location | None, mistakes: list[Mistake]) -> Iterator[str]:
    if location is None:
        where = f"{name}, {identity.title(document)}".removesuffix(", ")
        yield from (_format_mistake(where, each) for each in mistakes)
        return
    if line := location.repeated_key_line():
        yield f"{name}, line {line}: a second object begins here; separate objects with a line `---`"
    for mistake in sorted(mistakes, key=lambda each: location.line_of(each.path)):
        yield _format_mistake(f"{name}, line {location.line_of(mistake.path)}", mistake)


def _format_mistake(where: str, mistake: Mistake) -> str:
    return ": ".join(filter(None, (where, mistake.field or format_path(mistake.path), mistake.cure)))
