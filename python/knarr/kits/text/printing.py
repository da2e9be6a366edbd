"""Prints what commands have to say.

Messages quote files, objects and programs that other people wrote, and a terminal would obey the control characters in
them. So all of them are escaped here, and callers pass their text as it is. Only `print_data` changes nothing.
"""

import re
import sys
from collections.abc import Callable, Iterable
from typing import IO, Any, Final

type Painter = Callable[[str, IO[Any]], str]

#: Control characters except tab and newline, what reverses the direction of text or separates lines, and bytes that
#: were not UTF-8. Spaces and joiners are ordinary text in many languages.
_UNSAFE: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def escape(text: str) -> str:
    """The text with an escape such as `\\x1b` for each character that a terminal would obey. Lines and tabs stay."""
    return _UNSAFE.sub(lambda found: ascii(found[0])[1:-1], text)


def escape_line(text: str) -> str:
    """Like `escape`, but the result is a single line."""
    return escape(text).replace("\n", r"\n").replace("\t", r"\t")


def escape_document(value: Any) -> Any:
    """A report in the form of JSON, with each string escaped as a line, because programs show those as they are."""
    match value:
        case str():
            return escape_line(value)
        case list():
            return list(map(escape_document, value))
        case dict():
            return {key: escape_document(each) for key, each in value.items()}
    return value


def join_lines(lines: Iterable[str]) -> str:
    """The text of a report. A name or value in it cannot begin a line of its own."""
    return "\n".join(map(escape_line, lines))


def with_label(label: str, text: str) -> str:
    """`LABEL: TEXT`. Further lines are indented, so that none can pass for another error or hint."""
    return f"{label}: " + re.sub(r"\n(?=\S)", "\n  ", text)


def echo(text: str = "", *, err: bool = False, nl: bool = True, painter: Painter | None = None) -> None:
    """Print a message for a person. err: on standard error. nl: with a newline. painter: adds colours."""
    stream = sys.stderr if err else sys.stdout
    text = escape(text)
    if stream is not None:  # Python has no stream if the caller has closed it.
        print(painter(text, stream) if painter else text, end="\n" if nl else "", file=stream, flush=True)


def print_data(text: str, *, nl: bool = True) -> None:
    """Print exactly this on standard output, because a program reads it: JSON, YAML, a password."""
    print(text, end="\n" if nl else "", flush=True)
