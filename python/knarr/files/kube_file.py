"""Reads the configuration files of Kubernetes' components, such as an audit Policy. Every error names its line.

A *shape* says which fields a file may have. It is one of:

    str, int, bool    a value of this type           [SHAPE]         a list
    OneOf("a", "b")   one of these strings           {NAME: SHAPE}   a mapping with at most these fields
    object            anything                       MapOf(SHAPE)    a mapping with any keys

The shape of a field may be wrapped in `Required`, or be `Unsupported`. A field that is null counts as absent.
"""

import json
import os
import re
import stat
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
lazy import difflib

from knarr.codec import YamlNode
from knarr.files.field_paths import format_path
from knarr.files.own_files import FileError, ValueBuilder, syntax_trees
from knarr.kits.system.bounded_read import read_file

FieldSteps = tuple[str | int, ...]
BYTES_MAX: Final = 1 << 20
_TYPE_NAMES: Final = {str: "a string", int: "a whole number", bool: "true or false", list: "a list", dict: "a mapping"}


class KubeFileError(ValueError):
    """A mistake in a file. The message names the file and the line."""


class OneOf:
    def __init__(self, *choices: str) -> None:
        self.choices = choices


@dataclass(frozen=True, slots=True)
class MapOf:
    shape: object


@dataclass(frozen=True, slots=True)
class Required:
    shape: object


@dataclass(frozen=True, slots=True)
class Unsupported:
    """Marks a field that exists in Kubernetes, but that knarr does not support."""

    why: str


@dataclass(slots=True)
class KubeFile:
    """A file's content, and the means to report a mistake in it."""

    path: str
    root: YamlNode
    value: dict[str, Any]

    def error(self, steps: FieldSteps, problem: str) -> KubeFileError:
        """An error at a field. `steps` is its path, such as ("rules", 0, "level")."""
        field = format_path(steps)
        return KubeFileError(f"{self.path}, line {self.root.line_of(steps)}: {field}{': ' if field else ''}{problem}")

    def located(self, message: str) -> KubeFileError:
        """An error at the field that the message begins with, as in `rules[0].level: ...`."""
        return KubeFileError(f"{self.path}, line {self.root.line_of(field_path_of(message))}: {message}")

    def check(self, steps: FieldSteps, shape: object) -> Any:
        """A part of the file, checked against a shape. Raises KubeFileError."""
        part: Any = self.value
        for step in steps:
            part = part[step]
        return self._check_value(part, shape, steps)

    def _check_value(self, value: Any, shape: object, steps: FieldSteps) -> Any:
        if isinstance(shape, Required):
            return self._check_value(value, shape.shape, steps)
        if isinstance(shape, Unsupported):
            raise self.error(steps, f"is not supported: {shape.why}")
        if isinstance(shape, OneOf):
            if value not in shape.choices:
                raise self.error(steps, f"must be one of {', '.join(shape.choices)}, not {_format_value(value)}")
        elif isinstance(shape, list):
            self._require_type(value, list, steps)
            return [self._check_value(item, shape[0], (*steps, index)) for index, item in enumerate(value)]
        elif isinstance(shape, MapOf):
            self._require_type(value, dict, steps)
            return {key: self._check_value(item, shape.shape, (*steps, key)) for key, item in value.items()}
        elif isinstance(shape, dict):
            return self._check_fields(value, shape, steps)
        elif shape is not object:
            assert isinstance(shape, type)
            self._require_type(value, shape, steps)
        return value

    def _check_fields(self, value: Any, shape: Mapping[str, object], steps: FieldSteps) -> dict[str, Any]:
        self._require_type(value, dict, steps)
        for name in value:
            if name not in shape:
                raise self.error((*steps, name), f"unknown field; {_suggestion(name, list(shape))}")
        given = {name: item for name, item in value.items() if item is not None}
        for name, inner in shape.items():
            if isinstance(inner, Required) and given.get(name) in (None, "", []):
                raise self.error((*steps, name), "is required")
        return {name: self._check_value(item, shape[name], (*steps, name)) for name, item in given.items()}

    def _require_type(self, value: Any, expected: type, steps: FieldSteps) -> None:
        if not isinstance(value, expected) or (expected is int and isinstance(value, bool)):
            quotes = "; put it in quotes" if expected is str and isinstance(value, int | float) else ""
            raise self.error(steps, f"must be {_TYPE_NAMES[expected]}, not {_format_value(value)}{quotes}")


def read(path: str, kind: str, api_versions: Sequence[str], shape: Mapping[str, object]) -> KubeFile:
    """Read a file with one object of this kind. shape: its fields besides apiVersion and kind. Raises KubeFileError."""
    try:
        roots = syntax_trees(read_small_file(path))
        if len(roots) > 1:
            raise FileError(roots[1].line, f"another YAML document begins; expected one {kind}")
        if not roots or roots[0].kind != "mapping":
            raise FileError(roots[0].line if roots else 1, f"expected a mapping with `kind: {kind}`")
        file = KubeFile(path, roots[0], ValueBuilder(on_duplicate=_reject_duplicate).build(roots[0]))
    except FileError as error:
        raise KubeFileError(f"{path}, {error}") from None
    # Check kind and apiVersion first. Otherwise a file of the wrong kind would be reported as having unknown fields.
    for name, choices in (("kind", (kind,)), ("apiVersion", api_versions)):
        if file.value.get(name) not in choices:
            found = f", not {_format_value(file.value[name])}" if name in file.value else ""
            raise file.error((name,), f"must be {' or '.join(choices)}{found}")
    file.value = file.check((), {"apiVersion": str, "kind": str, **shape})
    return file


def read_small_file(path: str) -> bytes:
    """The content of a small regular file. Raises KubeFileError."""
    try:
        if not stat.S_ISREG(os.stat(path).st_mode):
            raise KubeFileError(f"{path} is not a regular file")
        return read_file(path, BYTES_MAX)
    except OSError as cause:
        raise KubeFileError(f"{path} cannot be read: {cause.strerror}") from None


def field_path_of(message: str) -> FieldSteps:
    """The path of the field that a message such as `rules[0].level: ...` begins with."""
    return tuple(name or int(index) for index, name in re.findall(r"\[(\d+)\]|([^.\[]+)", message.partition(": ")[0]))


def _reject_duplicate(name: str, line: int) -> None:
    raise FileError(line, f"{name} is given twice")


def _suggestion(name: str, known: list[str]) -> str:
    similar = difflib.get_close_matches(name, known, 1)
    return f"did you mean {similar[0]}?" if similar else f"the fields here are {', '.join(known)}"


def _format_value(value: Any) -> str:
    if isinstance(value, list | dict):
        return _TYPE_NAMES[list if isinstance(value, list) else dict]
    return json.dumps(value)
