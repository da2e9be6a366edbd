"""Finds no-break spaces and similar characters where YAML needs plain spaces.

Text that is copied from a web page often has them.

YAML treats these characters as letters. So the parser reports an error in the wrong place, or makes them part of a key.
"""

import re
from typing import Final, NamedTuple
lazy import unicodedata

lazy from knarr.codec import yaml_nodes

_ODD: Final = "\u00a0\u2000-\u200b\u202f\u205f\u3000"
# These patterns are compiled on first use, because every command reads a kubeconfig and few need the patterns.
_ANYWHERE: Final = f"[{_ODD}]"
_AT_LINE_START: Final = rf"""[ -]*+(?P<key>["']?[\w./-]++["']?:)?(?P<space>[{_ODD}])"""
#: Matches the start of a plain scalar that was meant to be a list item or a `key: value` pair.
_MISREAD_VALUE: Final = rf"[{_ODD}][ {_ODD}]*-[ {_ODD}]|-[{_ODD}]|[a-z][\w./-]*:[{_ODD}]"


class OddSpace(NamedTuple):
    line: int
    problem: str


def find_odd_space(data: bytes) -> OddSpace | None:
    """Find the first no-break space, or similar character, that breaks the structure of a YAML text in UTF-8.

    In comments and strings, these characters are harmless.
    """
    if data.isascii() or not re.search(_ANYWHERE, text := data.decode(errors="replace")):
        return None
    lines = text.split("\n")
    suspects = {number: match for number, line in enumerate(lines, 1) if (match := re.match(_AT_LINE_START, line))}
    if not suspects or (number := min(_broken_lines(text, set(suspects)), default=None)) is None:
        return None
    space = suspects[number]["space"]
    name = unicodedata.name(space).lower()
    name = f"{'an' if name[0] in 'ei' else 'a'} {name}"
    if suspects[number]["key"]:
        return OddSpace(number, f"{name} follows the colon: type a plain one")
    return OddSpace(number, f"the indentation has {name} (U+{ord(space):04X}): replace them all with plain spaces")


def _broken_lines(text: str, suspects: set[int]) -> set[int]:
    """The suspect lines that the parser misreads."""
    try:
        pending = [(root, False) for root in yaml_nodes(text)]
    except ValueError as error:
        return suspects if _syntax_error(re.sub(_ANYWHERE, " ", text)) != str(error) else set()
    broken = set()
    for _ in text:  # Visit at most one node per character, because aliases can make a tree much larger than its text.
        if not pending:
            break
        node, is_key = pending.pop()
        if node.plain and (re.match(_ANYWHERE, node.text) if is_key else re.match(_MISREAD_VALUE, node.text)):
            broken.add(node.line)
        pending += [(item, False) for item in node.items]
        pending += [each for key, value in node.entries for each in ((key, True), (value, False))]
    return broken & suspects


def _syntax_error(text: str) -> str:
    try:
        yaml_nodes(text)
    except ValueError as error:
        return str(error)
    return ""
