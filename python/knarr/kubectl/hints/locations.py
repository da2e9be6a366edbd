"""Finds the lines of an object in a file with several documents, Lists, or a stream of JSON."""

import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

from knarr.codec import CodecError, YamlNode, yaml_nodes
from knarr.files.documents import SEPARATOR, FieldPath, is_list


@dataclass(frozen=True, slots=True)
class Location:
    """An object as written in a file, and its position there."""

    value: Any
    root: YamlNode  # the root node of the document
    path: FieldPath  # from the root to the object, which may be an item of a List
    lines_before: int  # the lines of the file before this document

    def line_of(self, path: FieldPath) -> int:
        return self.lines_before + self.root.line_of([*self.path, *path])

    def repeated_key_line(self) -> int:
        """The line where a second object begins in the same document, or 0."""
        seen = set()
        for key, _ in self.root.entries:
            if key.text in seen and key.text in ("apiVersion", "kind"):
                return self.lines_before + key.line
            seen.add(key.text)
        return 0


def locate(data: bytes, document: Any) -> Location | None:
    """Find a document's location in the file that it was read from.

    This picks the most similar object with the same name. An exact match may not exist, because the document may have
    gained a namespace, an annotation, or its List's kind after it was read.
    """
    return _index(data).find(document)


class _Index:
    """The objects of a file by name. Many may have one name, or none, so the result for equal documents is kept."""

    def __init__(self, data: bytes) -> None:
        self._by_name = defaultdict[str, list[Location]](list)
        self._found: dict[str, Location | None] = {}
        for location in _locations(data):
            self._by_name[repr(_name(location.value))].append(location)

    def find(self, document: Any) -> Location | None:
        text = repr(document)
        if text not in self._found:
            namesakes = self._by_name[repr(_name(document))]
            self._found[text] = max(namesakes, key=lambda each: _likeness(each.value, document), default=None)
        return self._found[text]


_index: Final = lru_cache(maxsize=1)(_Index)


def _metadata(value: Any) -> dict[str, Any]:
    metadata = value.get("metadata") if isinstance(value, dict) else None
    return metadata if isinstance(metadata, dict) else {}


def _name(value: Any) -> Any:
    return _metadata(value).get("name")


def _likeness(written: Any, document: Any) -> tuple[bool, ...]:
    if not isinstance(written, dict) or not isinstance(document, dict):
        return (written == document,)
    return (
        written.get("kind") in (None, document.get("kind")),
        all(document.get(key) == value for key, value in written.items() if key != "metadata"),
        written.keys() | {"metadata"} == document.keys() | {"metadata"},
        all(_metadata(document).get(key) == value for key, value in _metadata(written).items()),
        _metadata(written).keys() >= _metadata(document).keys() - {"namespace"},
    )


def _locations(data: bytes) -> list[Location]:
    """The locations of a file's objects.

    Each document is parsed alone, so that a mistake in a later one does not matter.
    """
    locations: list[Location] = []
    lines_before = 0
    for part in SEPARATOR.split(data):
        for root in _syntax_trees(part.decode(errors="replace").removeprefix("\N{BYTE ORDER MARK}")):
            with suppress(CodecError):
                locations += (Location(value, root, path, lines_before) for value, path in _objects(root.value(), ()))
        lines_before += part.count(b"\n") + 1
    return locations


def _syntax_trees(text: str) -> list[YamlNode]:
    with suppress(CodecError):
        return yaml_nodes(text)
    with suppress(CodecError):  # JSON may have tabs, and several objects
        return yaml_nodes(re.sub(r"(?m)^\{", "--- {", text.replace("\t", " ")))
    return []


def _objects(value: Any, path: FieldPath) -> Iterator[tuple[Any, FieldPath]]:
    yield value, path
    for index, item in enumerate(value["items"] or () if is_list(value) else ()):
        yield from _objects(item, (*path, "items", index))
