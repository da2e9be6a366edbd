"""Aligns text whose cells end with tabs, like Go's text/tabwriter.

Adjacent lines that all have a certain column form a block. In the block, the column is as wide as its widest cell.
The last cell of a line has no tab after it, so it does not count:

    "a\\tbb\\tc\\nccc\\td\\te"  ->  "a    bb  c"
                                 "ccc  d   e"
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def align_columns(text: str, minimum: int = 0, padding: int = 2) -> str:
    """Align the columns. minimum: the least width of a cell, padding included."""
    lines = [line.split("\t") for line in text.split("\n")]
    for column in range(max(map(len, lines)) - 1):
        start = 0
        while start < len(lines):
            end = start
            while end < len(lines) and column < len(lines[end]) - 1:
                end += 1
            if end > start:
                width = max(minimum, padding + max(len(line[column]) for line in lines[start:end]))
                for line in lines[start:end]:
                    line[column] = line[column].ljust(width)
            start = end + 1
    return "\n".join("".join(line) for line in lines)


class Table:
    """Aligns rows that arrive in batches, as in a watch. Columns never shrink, so later rows match earlier ones."""

    def __init__(self, minimum: int = 6, padding: int = 3) -> None:
        self._minimum, self._padding = minimum, padding
        self._widths: list[int] = []

    def lines(self, rows: Iterable[Sequence[str]]) -> str:
        """The rows as text, each with a newline."""
        known = list(rows)
        for row in known:
            self._widths += [self._minimum] * (len(row) - len(self._widths))
            for column, cell in enumerate(row[:-1]):
                self._widths[column] = max(self._widths[column], len(cell) + self._padding)
        padded = ([cell.ljust(width) for cell, width in zip(row[:-1], self._widths, strict=False)] for row in known)
        return "".join("".join([*cells, *row[-1:]]) + "\n" for cells, row in zip(padded, known, strict=True))


def escape_controls(text: str) -> str:
    return text.replace("\x1b", "^[").replace("\r", "\\r")
