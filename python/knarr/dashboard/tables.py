"""The rows of one kind, with the columns that the server computes for `kubectl get`. This module filters and sorts the
rows, and the page gets only a slice of them."""

import asyncio
import json
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, NamedTuple

from knarr.client.discovery import ServedResource
from knarr.client.errors import error_from_status
from knarr.client.http import HttpClient
from knarr.client.pages import continue_token
from knarr.client.protocol import Object, Resource
from knarr.dashboard.health import cell_tones
from knarr.dashboard.mirror import Mirror
from knarr.dashboard.sources import ThrottledCache
from knarr.diagnosis.failures import describe_or_raise
from knarr.kits.objects import at
from knarr.kits.text.quantity import quantity

PROBLEM: Final = "Problem"  # the column for the findings of `knarr why`
BACKUP: Final = "Backup"  # the column for the age of a volume's backup
_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
_FALLBACK_COLUMNS: Final = [{"name": "Name"}, {"name": "Age"}]  # for an aggregated API that serves no tables
_CELL_CHARACTERS_MAX: Final = 1000
_UNIT_SECONDS: Final = {"y": 365 * 86400, "d": 86400, "h": 3600, "m": 60, "s": 1}
_DURATION: Final = re.compile(r"(\d+)([ydhms])", re.ASCII)
_DURATION_COLUMNS: Final = ("Last Seen", "First Seen", "Last Schedule", "Duration")
_DIGITS: Final = re.compile(r"\d+", re.ASCII)

Key = tuple[str, str]
ExtraColumns = Mapping[str, Mapping[Key, str]]
"""Columns that do not come from the server's table, by name."""


class Row(NamedTuple):
    created: str
    cells: tuple[str, ...]
    text: str  # the namespace and all cells in lower case, for filters


@dataclass(frozen=True)
class FilterAndSort:
    """How to filter and sort rows."""

    words: tuple[str, ...] = ()  # a row must contain each of the words, and none of those that begin with `!`
    sort: str = ""  # the name of a column
    descending: bool = False


class RowStore:
    """An informer's sink for Table responses. ready: set when the first page has arrived."""

    def __init__(self) -> None:
        self.ready = asyncio.Event()
        self.columns: list[Object] = []
        self.version = 0
        self._rows: dict[Key, Row] = {}
        self._errors: dict[Key, str] = {}  # why the cells of a row cannot be shown
        self._unseen: set[Key] = set()
        self._rest = b""
        self._order: ThrottledCache[list[Key]] = ThrottledCache()

    def __len__(self) -> int:
        return len(self._rows)

    def begin(self) -> None:
        self._unseen = set(self._rows)

    def page(self, body: bytes) -> tuple[str, str]:
        table = json.loads(body)
        self._apply_table(table, table.get("items") or [])
        self.ready.set()
        return at(table, "metadata", "resourceVersion") or "", continue_token(table)

    def finish(self, resource_version: str) -> None:
        for key in self._unseen:
            del self._rows[key]
            self._errors.pop(key, None)
        self._unseen = set()
        self.version += 1

    def reset(self) -> None:
        self._rest = b""

    def chunk(self, body: bytes) -> str:
        *lines, self._rest = (self._rest + body).split(b"\n")
        revision = ""
        for event in map(json.loads, filter(None, lines)):
            item = event["object"]
            if event["type"] == "ERROR":
                raise error_from_status(item)
            revision = item["metadata"].get("resourceVersion") or revision
            if event["type"] != "BOOKMARK":
                self._apply_table(item, [item], deleted=event["type"] == "DELETED")
        return revision

    def _apply_table(self, table: Object, items: list[Object], deleted: bool = False) -> None:
        """Store the rows of a Table. If the response is not a Table, build the rows from `items`."""
        if _is_table(table):
            self.columns = table.get("columnDefinitions") or self.columns
            rows = table.get("rows") or []
        else:
            self.columns = _FALLBACK_COLUMNS
            rows = [{"object": item, "cells": [_metadata_text(item, "name"), ""]} for item in items]
        for row in rows:
            item = at(row, "object")
            key = sys.intern(_metadata_text(item, "namespace")), _metadata_text(item, "name")
            self._unseen.discard(key)
            self._errors.pop(key, None)
            if deleted:
                self._rows.pop(key, None)
                continue
            try:
                cells = tuple(map(_format_cell, row["cells"]))
            except BaseException as error:  # noqa: BLE001 - an error costs only this row
                self._errors[key] = f"this row cannot be shown: {describe_or_raise(error)}"
                cells = tuple(key[1] if each["name"] == "Name" else "" for each in self.columns)
            text = "\n".join((*key, *cells)).lower()
            self._rows[key] = Row(sys.intern(_metadata_text(item, "creationTimestamp")), cells, text)

    def window(self, ordering: FilterAndSort, offset: int, count: int, extra: ExtraColumns | None = None) -> Object:
        names = [each["name"] for each in self.columns]
        added = {name: cells for name, cells in (extra or {}).items() if name not in names}
        if self._errors and PROBLEM not in names:
            added[PROBLEM] = {**added.get(PROBLEM, {}), **dict.fromkeys(self._errors, "Unreadable")}
        keys = self._order.get((ordering, self.version, *added), lambda: self._sorted_keys(ordering, added))
        found = ((key, self._rows.get(key)) for key in keys[offset : offset + count])
        columns = [*self.columns, *({"name": name} for name in added)]
        return {
            "columns": [{"name": each["name"], "wide": bool(each.get("priority"))} for each in columns],
            "total": len(self._rows),
            "matching": len(keys),
            "offset": offset,
            "rows": [
                {
                    "namespace": key[0],
                    "name": key[1],
                    "created": row.created,
                    "cells": (*row.cells, *(cells.get(key, "") for cells in added.values())),
                    "tones": cell_tones(dict(zip(names, row.cells, strict=False))),
                }
                | ({"tones": {PROBLEM: "bad"}, "problem": self._errors[key]} if key in self._errors else {})
                for key, row in found
                if row is not None
            ],
        }

    def _sorted_keys(self, ordering: FilterAndSort, extra: ExtraColumns) -> list[Key]:
        rows = self._rows
        keys = list(rows)
        for word in map(str.lower, ordering.words):
            excluded, part = word.startswith("!"), word.removeprefix("!")
            searched = (*extra.get(PROBLEM, {}).items(), *extra.get(BACKUP, {}).items())
            also = {key for key, text in searched if part in text.lower()}
            keys = [key for key in keys if (part in rows[key].text or key in also) != excluded] if part else keys
        keys.sort()
        index = next((number for number, each in enumerate(self.columns) if each["name"] == ordering.sort), None)
        if ordering.sort == "Age":
            keys.sort(key=lambda key: rows[key].created, reverse=True)
        elif (cells := extra.get(ordering.sort)) is not None:  # empty cells come last in both directions
            rank = _duration_sort_key if ordering.sort == BACKUP else _sort_key
            keys.sort(key=lambda key: ((key in cells) == ordering.descending, rank(cells.get(key, ""))))
        elif index is not None:
            is_duration = self.columns[index].get("type") == "date" or ordering.sort in _DURATION_COLUMNS
            rank = _duration_sort_key if is_duration else _sort_key
            keys.sort(key=lambda key: rank("".join(rows[key].cells[index : index + 1])))
        return keys[::-1] if ordering.descending else keys


async def read_row(http: HttpClient, resource: Resource, namespace: str, name: str) -> dict[str, str]:
    """All cells of one object, by column. Empty if the server has no table for it."""
    table = json.loads(await http.request("GET", resource.path(namespace, name), accept=_TABLE))
    if not (_is_table(table) and table.get("rows")):
        return {}
    cells = zip(table["columnDefinitions"], table["rows"][0].get("cells") or (), strict=False)
    return {column["name"]: _format_cell(cell) for column, cell in cells}


def _metadata_text(item: object, field: str) -> str:
    return str(at(item, "metadata", field) or "")


def _is_table(response: Object) -> bool:
    return response.get("kind") == "Table" and str(response.get("apiVersion")).startswith("meta.k8s.io/")


def _format_cell(value: object) -> str:
    text = value if isinstance(value, str) else "" if value is None else json.dumps(value)
    return sys.intern(text[:_CELL_CHARACTERS_MAX])


@lru_cache(maxsize=4096)
def _sort_key(cell: str) -> tuple[float, str]:
    """Cells that begin with a number or quantity sort first, by value. The rest sort naturally: `node-2`, `node-10`."""
    padded = _DIGITS.sub(lambda digits: digits[0].zfill(12), cell.lower())
    try:
        return float(quantity(cell.partition(" ")[0])) if cell[:1] in "-0123456789" else float("inf"), padded
    except ValueError:
        return float("inf"), padded


@lru_cache(maxsize=4096)
def _duration_sort_key(cell: str) -> tuple[float, str]:
    parts = _DURATION.findall(cell.partition(" ")[0])
    return sum(int(number) * _UNIT_SECONDS[unit] for number, unit in parts) if parts else float("inf"), cell


class Table:
    """A live table. The server applies the selectors `labels` and `fields`."""

    def __init__(self, http: HttpClient, kind: ServedResource, namespace: str, labels: str, fields: str) -> None:
        self._rows = RowStore()
        self._mirror = Mirror(
            http,
            kind.resource,
            self._rows,
            watchable="watch" in kind.verbs,
            refresh=True,
            namespace=namespace,
            label_selector=labels,
            field_selector=fields,
            accept=_TABLE,
        )
        self.ready = self._rows.ready = self._mirror.ready

    async def run(self) -> None:
        await self._mirror.run()

    def window(self, ordering: FilterAndSort, offset: int, count: int, extra: ExtraColumns) -> Object:
        return self._rows.window(ordering, offset, count, extra) | self._mirror.state()
