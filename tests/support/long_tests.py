"""Reads long.txt."""

from __future__ import annotations

import re
from pathlib import Path

LINES = [line for line in (Path(__file__).parents[1] / "long.txt").read_text().splitlines() if line and line[0] != "#"]


def pattern(line: str) -> re.Pattern[str]:
    return re.compile("tests/" + ".*".join(map(re.escape, line.split("*"))))


_PATTERNS = [pattern(line) for line in LINES]


def is_long(test_id: str) -> bool:
    return any(each.match(test_id) for each in _PATTERNS)
