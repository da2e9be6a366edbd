"""Colours the state words in a report, if the report goes to a terminal."""

import re
from typing import IO, Any, Final

from knarr.kits.text.color import Style, paint, wants_color

#: Each style colours its pattern's capture group. The patterns match the output of `why`, `status` and `check`, and
#: error messages.
_RULES: Final[tuple[tuple[str, Style], ...]] = (
    (r"^(error|down|failing)\b", "red"),
    (r"^(warning|unknown|progressing|stopping)\b", "yellow"),
    (r"^(ok)\b", "green"),
    (r"^ *(hint:|fix:)", "cyan"),
    (r"\((not ready|NotReady)\)$", "red"),
    (r"\((ready|Ready)\)$", "green"),
    (r"\A\S+ \S+ is (unhealthy):", "red"),
    (r"\A\S+ \S+ is (progressing):", "yellow"),
    (r"\A\S+ \S+ is (healthy):", "green"),
    (r"\A.*: (no problem found)$", "green"),
)


def highlight(text: str, stream: IO[Any] | None) -> str:
    if not wants_color(stream):
        return text
    for pattern, style in _RULES:
        for match in reversed(list(re.finditer(pattern, text, re.MULTILINE))):
            text = text[: match.start(1)] + paint(match[1], style, stream) + text[match.end(1) :]
    return text
