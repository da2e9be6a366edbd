"""kubectl's JSONPath: `{range .items[*]}{.metadata.name}{"\\n"}{end}`.

A template is text with paths in braces. Each step of a path turns a list of values into another one: `.items[*].name`
goes from the object to its items, and from them to their names. Go visits the keys of a map in random order; here the
order is alphabetical.

Source: client-go `util/jsonpath`.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from knarr.codec import json_dumps
from knarr.kits.gofmt import ordered, plain, type_name

Values = list[Any]

_END: Final = " \t\r\n.,[]$@{}"  # signs that end a name
_COMPARISON: Final = re.compile(r"([^!<>=]+)([!<>=]+)(.+)")
_SLICE: Final = re.compile(r"(-?\d*)(:-?\d*)?(:-?\d*)?")
_NUMBER: Final = re.compile(r"[+-]?[\d.]*")
_ESCAPES: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\"}
_ESCAPE: Final = re.compile(r"\\(?:x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([0-7]{3})|(.))|([\"'])", re.S)
_RELAXED: Final = re.compile(r"\{\.?([^{}]+)\}|\.?([^{}]+)")


class PathError(ValueError):
    """A path that cannot be read, or that does not fit the data. values: what the step has found nevertheless."""

    def __init__(self, message: str, values: Values | None = None) -> None:
        super().__init__(message)
        self.values = values or []


class OutOfBounds(PathError):
    """An index that the list does not have."""


class JsonPath:
    """allow_missing: a missing field is no error, but an empty result. Raises PathError."""

    def __init__(self, template: str, *, allow_missing: bool = True) -> None:
        self.template = template
        self._blocks, rest = _nested(_parse(template))
        self._stray_end = rest
        self._allow_missing = allow_missing

    def find(self, data: Any) -> list[Values]:
        """What each part of the template has found. Raises PathError."""
        found = list(_run(self._blocks, data, self._allow_missing))
        if self._stray_end:
            raise PathError("not in range, nothing to end")
        return found

    def text(self, data: Any) -> str:
        return "".join(" ".join(map(printed, values)) for values in self.find(data))

    def json(self, data: Any) -> str:
        """The same as lists in JSON."""
        return "".join(json_dumps(ordered(values), indent=4).decode() + "\n" for values in self.find(data))


def printed(value: Any) -> str:
    """Objects and lists as JSON, everything else as text."""
    if isinstance(value, dict | list):
        return json_dumps(ordered(value)).decode()
    return "null" if value is None else plain(value)


def relaxed(text: str) -> str:
    """A path as users write it for --sort-by or a column, in braces: `a.b`, `.a.b` and `{a.b}` are `{.a.b}`. Raises
    PathError."""
    if not text:
        return text
    found = _RELAXED.fullmatch(text)
    if not found:
        forms = "'name1.name2' or '.name1.name2' or '{name1.name2}' or '{.name1.name2}'"
        raise PathError(f"unexpected path string, expected a {forms}")
    return f"{{.{found[1] or found[2]}}}"


# ---- steps ----


class Step(ABC):
    @abstractmethod
    def walk(self, values: Values, allow_missing: bool) -> Values: ...


Path = Sequence[Step]


def _walk(path: Path, values: Values, allow_missing: bool) -> Values:
    for step in path:
        values = step.walk(values, allow_missing)
    return values


@dataclass(frozen=True, slots=True)
class Constant(Step):
    """Quoted text, a number or a bool."""

    value: Any

    def walk(self, values: Values, allow_missing: bool) -> Values:
        return [self.value] if isinstance(self.value, str) else [self.value] * len(values)


@dataclass(frozen=True, slots=True)
class Identifier(Step):
    """A word. `range` and `end` are handled elsewhere, and others have no meaning."""

    name: str

    def walk(self, values: Values, allow_missing: bool) -> Values:
        raise PathError(f"unrecognized identifier {self.name}", values)


@dataclass(frozen=True, slots=True)
class Field(Step):
    name: str

    def walk(self, values: Values, allow_missing: bool) -> Values:
        found = [value[self.name] for value in values if isinstance(value, dict) and self.name in value]
        if values and not found and not allow_missing:
            raise PathError(f"{self.name} is not found")
        return found


def _children(value: Any) -> Values:
    if isinstance(value, dict):
        return [value[key] for key in sorted(value)]
    return value if isinstance(value, list) else []


class Wildcard(Step):
    def walk(self, values: Values, allow_missing: bool) -> Values:
        return [child for value in values for child in _children(value)]


class Descent(Step):
    """`..`: everything below that has children itself."""

    def walk(self, values: Values, allow_missing: bool) -> Values:
        found = []
        for value in values:
            if children := _children(value):
                found += [value, *self.walk(children, allow_missing)]
        return found


@dataclass(frozen=True, slots=True)
class Slice(Step):
    """`[start:end:step]`. single: `[start]`."""

    start: int | None
    end: int | None
    step: int | None
    single: bool

    def walk(self, values: Values, allow_missing: bool) -> Values:
        return [item for value in values if value is not None for item in self._of(value, values)]

    def _of(self, value: Any, values: Values) -> Values:
        if not isinstance(value, list):
            raise PathError(f"{type_name(value)} is not array or slice", values)
        size = len(value)
        start = self.start or 0
        end = start + 1 if self.single else size if self.end is None else self.end
        start += size if start < 0 else 0
        end += size if end < 0 or (end == 0 and self.single) else 0
        if start == end:
            return []
        wrong = start if not 0 <= start < size else end - 1 if not 0 <= end <= size else None
        if wrong is not None:
            raise OutOfBounds(f"array index out of bounds: index {wrong}, length {size}", values)
        if start > end:
            raise PathError(f"starting index {start} is greater than ending index {end}", values)
        if self.step is not None and self.step <= 0:
            raise PathError("step must be > 0", values)
        return value[start : end : self.step or 1]


@dataclass(frozen=True, slots=True)
class Union(Step):
    """`['a','b']`, `[0,2]`"""

    paths: Sequence[Path]

    def walk(self, values: Values, allow_missing: bool) -> Values:
        return [found for path in self.paths for found in _walk(path, values, allow_missing)]


@dataclass(frozen=True, slots=True)
class Filter(Step):
    """`[?(@.a=="b")]`. operator "": the left path must find something."""

    left: Path
    operator: str = ""
    right: Path = ()

    def walk(self, values: Values, allow_missing: bool) -> Values:
        found = []
        for value in values:
            if not isinstance(value, list):
                raise PathError(f"{plain(value)} is not array or slice and cannot be filtered", values)
            found += [item for item in value if self._accepts(item, allow_missing)]
        return found

    def _accepts(self, item: Any, allow_missing: bool) -> bool:
        if not self.operator:
            try:
                return bool(_walk(self.left, [item], allow_missing))
            except PathError as error:
                return bool(error.values)
        sides = []
        for path in (self.left, self.right):
            side = _walk(path, [item], allow_missing)
            if not side:
                return False
            if len(side) > 1:
                raise PathError("can only compare one element at a time")
            sides += side
        if self.operator not in _COMPARE:
            raise PathError(f"unrecognized filter operator {self.operator}")
        return _COMPARE[self.operator](*sides)


def _equal(left: Any, right: Any) -> bool:
    _check(left, right)
    return bool(left == right)


def _less(left: Any, right: Any) -> bool:
    _check(left, right)
    if isinstance(left, bool):
        raise PathError("invalid type for comparison")
    return bool(left < right)


def _check(left: Any, right: Any) -> None:
    if any(value is None or isinstance(value, dict | list) for value in (left, right)):
        raise PathError("invalid type for comparison")
    if type(left) is not type(right):
        raise PathError("incompatible types for comparison")


_COMPARE: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "==": _equal,
    "!=": lambda left, right: not _equal(left, right),
    "<": _less,
    "<=": lambda left, right: _less(left, right) or _equal(left, right),
    ">": lambda left, right: not _less(left, right) and not _equal(left, right),
    ">=": lambda left, right: not _less(left, right),
}


# ---- ranges ----


@dataclass(slots=True)
class Range:
    """`{range PATH}BODY{end}`"""

    path: Path
    body: list[Path | Range] = field(default_factory=list)


def _nested(blocks: Sequence[Path]) -> tuple[list[Path | Range], bool]:
    """Put the blocks of ranges into them. Also returns whether an `{end}` has no range; nothing after it counts."""
    outer: list[Path | Range] = []
    open_ranges: list[Range] = []
    for block in blocks:
        here = open_ranges[-1].body if open_ranges else outer
        if Identifier("end") in block:
            if not open_ranges:
                return outer, True
            open_ranges.pop()
        elif Identifier("range") in block:
            new = Range([step for step in block if step != Identifier("range")])
            here.append(new)
            open_ranges.append(new)
        else:
            here.append(block)
    return outer, False


def _run(blocks: Sequence[Path | Range], data: Any, allow_missing: bool) -> Iterator[Values]:
    for block in blocks:
        if isinstance(block, Range):
            for value in _walk(block.path, [data], allow_missing):
                yield from _run(block.body, value, allow_missing)
        else:
            yield _walk(block, [data], allow_missing)


# ---- the parser ----


def _parse(template: str) -> list[Path]:
    """Every text and every pair of braces, as a path."""
    blocks: list[Path] = []
    at = 0
    while at < len(template):
        start = template.find("{", at)
        if start != at:
            blocks.append([Constant(template[at:] if start < 0 else template[at:start])])
        if start < 0:
            break
        reader = _Reader(template, start + 1)
        blocks.append(reader.path())
        at = reader.at
    return blocks


def _path(text: str) -> Path:
    return _parse(f"{{{text}}}")[0]


class _Reader:
    """Reads one path. at: the position, behind the closing brace in the end."""

    def __init__(self, text: str, at: int) -> None:
        self._text = text
        self.at = at

    def path(self) -> Path:
        steps: list[Step] = []
        while True:
            rest = self._text[self.at : self.at + 3]
            sign = rest[:1]
            if sign == "}":
                self.at += 1
                return steps
            if rest == "[?(":
                steps.append(self._filter())
            elif rest.startswith(".."):
                if steps and isinstance(steps[-1], Descent):
                    raise PathError("invalid multiple recursive descent")
                self.at += 2
                steps.append(Descent())
                if rest[2:] == "_" or rest[2:].isalnum():
                    steps.append(self._field())
            elif sign in ("", "\r", "\n"):
                raise PathError("unclosed action")
            elif sign in " @$":
                self.at += 1
            elif sign == "[":
                steps += self._brackets()
            elif sign in "\"'":
                steps.append(Constant(self._quoted(sign)))
            elif sign == ".":
                self.at += 1
                steps.append(self._field())
            elif sign in "+-" or sign.isdigit():
                steps.append(Constant(self._number()))
            elif sign == "_" or sign.isalnum():
                word = self._until_end()
                steps.append(Constant(word == "true") if word in ("true", "false") else Identifier(word))
            else:
                raise PathError(f"unrecognized character in action: U+{ord(sign):04X} '{sign}'")

    def _until_end(self) -> str:
        start = self.at
        while self.at < len(self._text) and self._text[self.at] not in _END:
            self.at += 2 if self._text[self.at] == "\\" else 1
        return self._text[start : self.at]

    def _field(self) -> Step:
        name = self._until_end()
        return Wildcard() if name == "*" else Field(name.replace("\\", ""))

    def _number(self) -> int | float:
        text = _NUMBER.match(self._text, self.at)
        assert text is not None  # it may be empty
        self.at = text.end()
        try:
            return float(text[0]) if "." in text[0] else int(text[0])
        except ValueError:
            raise PathError(f"cannot parse number {text[0]}") from None

    def _quoted(self, quote: str) -> str:
        start = self.at
        self.at += 1
        while True:
            sign = self._text[self.at : self.at + 1]
            self.at += 1
            if sign in ("", "\n"):
                raise PathError("unterminated quoted string")
            if sign == quote and self._text[self.at - 2] != "\\":
                return unquoted(self._text[start : self.at])

    def _brackets(self) -> Path:
        end = self._text.find("]", self.at)
        if end < 0 or "\n" in self._text[self.at : end]:
            raise PathError("unterminated array")
        text = self._text[self.at + 1 : end]
        self.at = end + 1
        if "," in text:
            return [Union([_path(f"[{part.strip(' ')}]") for part in text.split(",")])]
        if re.fullmatch(r"'[^']*'", text):
            return _path("." + text[1:-1])
        found = _SLICE.fullmatch(":" if text == "*" else text)
        if not found:
            raise PathError(f"invalid array index {text}")
        parts = [part.lstrip(":") if part else "" for part in found.groups()]
        if "-" in parts:
            raise PathError("array index - is not a number")
        start, stop, step = (int(part) if part else None for part in parts)
        return [Slice(start, stop, step, single=found[2] is None)]

    def _filter(self) -> Filter:
        """Up to the first `)]` outside of the first pair of quotes."""
        start = self.at = self.at + len("[?(")
        quote, closed = "", False
        while True:
            sign = self._text[self.at : self.at + 1]
            self.at += 1
            if sign in ("", "\n"):
                raise PathError("unterminated filter")
            if sign in "\"'":
                if not quote:
                    quote = sign
                elif sign == quote and self._text[self.at - 2] != "\\":
                    closed = True
            elif sign == ")" and bool(quote) == closed:
                break
        text = self._text[start : self.at - 1]
        if self._text[self.at : self.at + 1] != "]":
            raise PathError("unclosed array expect ]")
        self.at += 1
        found = _COMPARISON.fullmatch(text)
        return Filter(_path(found[1]), found[2], _path(found[3])) if found else Filter(_path(text))


def unquoted(text: str) -> str:
    """The content of quoted text. Raises PathError."""
    quote = text[0]

    def replace(found: re.Match[str]) -> str:
        *numbers, octal, sign, bare = found.groups()
        code = next((int(each, 16) for each in numbers if each), None)
        if code is not None or octal:
            return chr(int(octal, 8) if code is None else code)
        if bare and bare != quote:
            return str(bare)
        if sign == quote or sign in _ESCAPES:
            return _ESCAPES.get(sign, sign)
        raise PathError(f"unquote string {text} error invalid syntax")

    return _ESCAPE.sub(replace, text[1:-1])
