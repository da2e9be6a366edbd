"""Reads knarr's own files: the configuration, scenarios, registries.yaml and the scheduler's configuration.

The syntax is the same as for manifests (documents.py). But these files must parse as in past releases, and errors must
name a line. So this module builds the values from the syntax tree itself. As in the YAML specification, a mapping's own
key wins over a merged key.
"""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final

from knarr.codec import YamlError, YamlNode, yaml_nodes
from knarr.files.documents import name_bad_character, to_utf8
from knarr.files.limits import naming_limits
from knarr.files.odd_spaces import find_odd_space

YAML_TAG: Final = "tag:yaml.org,2002:"
_NULLS: Final = ("", "~", "null", "Null", "NULL")


class FileError(ValueError):
    """A mistake in a file. The caller adds the file's name to the message."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(line, problem)
        self.line, self.problem = line, problem

    def __str__(self) -> str:
        return f"line {self.line}: {self.problem}"


class LocatedFields(dict[str, Any]):
    """A mapping that knows the line of each key."""

    def __init__(self) -> None:
        self.lines: dict[str, int] = {}


def syntax_trees(data: bytes) -> list[YamlNode]:
    """Parse YAML into one syntax tree for each non-empty document. Raises FileError."""
    data = to_utf8(data)
    if odd := find_odd_space(data):
        raise FileError(odd.line, odd.problem)
    try:
        with naming_limits():
            return yaml_nodes(data.decode())
    except UnicodeDecodeError as error:
        raise FileError(data.count(b"\n", 0, error.start) + 1, "this is not UTF-8 text") from None
    except ValueError as error:
        raise to_file_error(ValueError(f"{error}{name_bad_character(data, str(error))}")) from None


def to_file_error(error: ValueError) -> FileError:
    parts = re.fullmatch(r"(?:yaml: )?(?:line (\d+): )?(.*)", str(error), re.DOTALL)
    assert parts is not None
    return FileError(int(parts[1] or 1), parts[2])


def is_null(node: YamlNode) -> bool:
    return node.tag == f"{YAML_TAG}null" or (node.plain and node.tag in (None, "!") and node.text in _NULLS)


@dataclass(frozen=True, slots=True)
class ValueBuilder:
    """Converts a syntax tree to Python values, whose mappings know the line of each key."""

    scalar: Callable[[YamlNode], Any] = YamlNode.value
    # Called for a duplicate key. Unless the callback raises, the key's last value wins.
    on_duplicate: Callable[[str, int], None] = lambda _key, _line: None
    last_merge_wins: bool = False  # whether the last `<<` wins if a mapping has several

    def build(self, root: YamlNode) -> Any:
        """Convert a syntax tree to its value. Raises FileError."""
        try:
            return self._build_value(root)
        except YamlError as error:
            raise to_file_error(error) from None

    def _build_value(self, node: YamlNode) -> Any:
        if node.kind == "mapping":
            return self._build_mapping(node)
        return [self._build_value(item) for item in node.items] if node.kind == "sequence" else self.scalar(node)

    def _build_mapping(self, node: YamlNode) -> LocatedFields:
        fields = LocatedFields()
        merges: list[list[YamlNode]] = []
        for key, value in node.entries:
            if key.plain and key.text == "<<":
                merges.append(value.items if value.kind == "sequence" else [value])
                continue
            if key.kind != "scalar":
                raise FileError(key.line, "a key must be a text: put a value that begins with `{` in quotes")
            # In `{a:, b: 1}`, go-yaml takes the colon as part of the key.
            name = key.text[:-1] if key.plain and key.text.endswith(":") and is_null(value) else self.scalar(key)
            name = name if isinstance(name, str) else json.dumps(name)
            if name in fields:
                self.on_duplicate(name, key.line)
            fields[name], fields.lines[name] = self._build_value(value), key.line
        for source in chain.from_iterable(reversed(merges) if self.last_merge_wins else merges):
            if source.kind != "mapping":
                raise FileError(source.line, "`<<` needs a mapping, or a list of mappings")
            inherited = self._build_mapping(source)
            for name, value in inherited.items():
                fields.setdefault(name, value)
                fields.lines.setdefault(name, inherited.lines[name])
        return fields
