"""Aligns text whose cells end with tabs, like Go's text/tabwriter.

Adjacent lines that all have a certain column form a block. In the block, the column is as wide as its widest cell.
The last cell of a line has no tab after it, so it does not count:

    "a\\tbb\\tc\\nccc\\td\\te"  ->  "a    bb  c"
                                 "ccc  d   e"
"""

from collections.abc import Iterable, Sequence
from typing import Final

#: A longer cell does not widen its column. Otherwise each line would be as long as that one cell.
_ALIGNED_LENGTH_MAX: Final = 1000


def align_columns(text: str, minimum: int = 0, padding: int = 2) -> str:
    """Align the columns. minimum: the least width of a cell, padding included."""
    lines = [line.split("\t") for line in text.split("\n")]
    blocks: list[list[list[str]]] = []  # for each column of the previous line, the lines of its block so far
    for line in [*lines, [""]]:
        columns = len(line) - 1
        while len(blocks) > columns:
            block = blocks.pop()
            _pad_column(block, len(blocks), minimum, padding)
        blocks += ([] for _ in range(columns - len(blocks)))
        for block in blocks:
            block.append(line)
    return "\n".join("".join(line) for line in lines)


def _pad_column(lines: list[list[str]], column: int, minimum: int, padding: int) -> None:
    width = max(minimum, *(_width_for(line[column], padding) for line in lines))
    for line in lines:
        line[column] = _padded(line[column], width, padding)


def _width_for(cell: str, padding: int) -> int:
    """The width that a cell requires of its column."""
    return len(cell) + padding if len(cell) <= _ALIGNED_LENGTH_MAX else 0


def _padded(cell: str, width: int, padding: int) -> str:
    return cell.ljust(max(width, len(cell) + padding))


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
                self._widths[column] = max(self._widths[column], _width_for(cell, self._padding))
        return "".join(map(self._line, known))

    def _line(self, row: Sequence[str]) -> str:
        cells = (_padded(cell, width, self._padding) for cell, width in zip(row[:-1], self._widths, strict=False))
        return "".join([*cells, *row[-1:], "\n"])


def escape_controls(text: str) -> str:
    return text.replace("\x1b", "^[").replace("\r", "\\r")
