"""Prints the server's Table responses.

Source: cli-runtime `pkg/printers/tableprinter.go`.
"""

from collections.abc import Iterable
from typing import Any

from knarr.kits.text.gofmt import format_value
from knarr.kubectl.printers.tabwriter import Table, escape_controls
from knarr.kubectl.session import Object, Place, Session
lazy from knarr.kubectl.describe.values import format_age


def as_table(response: Object) -> Object:
    """Return a Table response unchanged. For an object or list, build a table with name and age."""
    if "rows" in response or response.get("kind") == "Table":
        return response
    items = response["items"] or [] if "items" in response else [response]
    rows = [
        {"cells": [item["metadata"]["name"], format_age(item["metadata"].get("creationTimestamp"))], "object": item}
        for item in items
    ]
    return {"columnDefinitions": [{"name": "Name", "format": "name"}, {"name": "Age"}], "rows": rows}


class TablePrinter:
    """Formats the tables of one kind. `with_kind` prints `pod/web` instead of `web`."""

    def __init__(self, session: Session, place: Place, *, with_kind: bool) -> None:
        self._flags = session.flags
        resource = place.served.resource
        self._prefix = ".".join(filter(None, (resource.kind.lower(), resource.group))) + "/" if with_kind else ""
        self._with_namespace = self._flags.all_namespaces and resource.namespaced
        self._table = Table()
        self._columns: list[Object] = []
        self._has_header = False

    def text(self, table: Object, event: str = "") -> str:
        """Format a table. If it has no column definitions, those of the previous table are used."""
        return self._table.lines(self._rows(table, event))

    def aligned(self, tables: Iterable[Object]) -> str:
        """The lines of several tables, such as the pages of a list, with the same column widths."""
        return self._table.lines(row for table in tables for row in self._rows(table, ""))

    def _rows(self, table: Object, event: str) -> list[list[str]]:
        flags = self._flags
        self._columns = table.get("columnDefinitions") or self._columns
        wanted = [at for at, column in enumerate(self._columns) if flags.output == "wide" or not column.get("priority")]
        rows = [self._row(row, wanted, event) for row in table.get("rows") or []]
        if rows and not self._has_header and not flags.no_headers:
            head = [self._columns[at]["name"].upper() for at in wanted]
            head[:0] = ["NAMESPACE"] if self._with_namespace else []
            head[:0] = ["EVENT"] if event else []
            head += [label.rpartition("/")[2].upper() for label in flags.label_columns]
            rows.insert(0, head + (["LABELS"] if flags.show_labels else []))
        self._has_header = self._has_header or bool(rows)
        return rows

    def _row(self, row: Object, wanted: list[int], event: str) -> list[str]:
        meta = (row.get("object") or {}).get("metadata") or {}
        cells = [_format_cell(row["cells"][at]) for at in wanted if at < len(row["cells"])]
        if self._prefix:
            name = next((at for at, column in enumerate(wanted) if self._columns[column].get("format") == "name"), None)
            if name is not None:
                cells[name] = self._prefix + cells[name]
        cells[:0] = [meta.get("namespace", "")] if self._with_namespace else []
        cells[:0] = [event.ljust(8)] if event else []
        labels = meta.get("labels") or {}
        cells += [labels.get(label, "") for label in self._flags.label_columns]
        if self._flags.show_labels:
            cells.append(",".join(f"{key}={labels[key]}" for key in sorted(labels)) or "<none>")
        return cells


def _format_cell(value: Any) -> str:
    """Format a cell. Multi-line text is cut after its first line."""
    if not isinstance(value, str):
        return "" if value is None else format_value(value)
    first, *more = value.replace("\f", "\n").replace("\r", "\n").split("\n", 1)
    return escape_controls(first) + ("..." if more else "")
