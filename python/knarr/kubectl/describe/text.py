"""Writes indented text with aligned columns: the form of every description."""

from collections.abc import Iterable
from typing import Any

from knarr.kits.text.gofmt import format_value
from knarr.kubectl.printers.tabwriter import align_columns, escape_controls


class Text:
    """The output of `describe`, with columns aligned across adjacent lines, whatever their indentation.

    `section` and `inside` return a Text that writes into the same lines, but further to the right.
    """

    def __init__(self, blocks: list[list[str]] | None = None, indent: str = "") -> None:
        self._blocks: list[list[str]] = [[]] if blocks is None else blocks
        self._indent = indent

    def inside(self, spaces: int = 2) -> Text:
        return Text(self._blocks, self._indent + " " * spaces)

    def row(self, *cells: Any) -> None:
        self._blocks[-1].append(self._indent + "\t".join(format_value(cell) for cell in cells))

    def field(self, name: str, *values: Any) -> None:
        """Write `Name:  value`, with one line for each further value, or `<none>` without values."""
        first, *more = values or ("<none>",)
        self.row(f"{name}:", first)
        for value in more:
            self.row("", value)

    def optional(self, name: str, value: Any) -> None:
        """Write a field, unless its value is missing or empty."""
        if value:
            self.field(name, value)

    def if_present(self, name: str, parent: dict[str, Any], key: str) -> None:
        """Write a field if `parent` has the key, even if its value is zero or empty."""
        if key in parent:
            self.field(name, parent[key])

    def section(self, title: str) -> Text:
        """Write `Title:`, and return an indented Text for the section's body."""
        self.row(f"{title}:")
        return self.inside()

    def list_section(self, title: str, items: object) -> Text:
        """Like `section`, but write `Title:  <none>` if there are no items."""
        self.row(f"{title}:", *(() if items else ("<none>",)))
        return self.inside()

    def table(self, head: tuple[str, ...], rows: Iterable[Iterable[Any]]) -> None:
        """Write a table with an underlined header."""
        self.row(*head)
        self.row(*("-" * len(name) for name in head))
        for row in rows:
            self.row(*row)

    def reset_alignment(self) -> None:
        """Start a new block, whose columns are aligned independently of earlier lines."""
        self._blocks.append([])

    def __str__(self) -> str:
        blocks = ("".join(f"{line}\n" for line in block) for block in self._blocks)
        return "".join(align_columns(escape_controls(block)) for block in blocks)
