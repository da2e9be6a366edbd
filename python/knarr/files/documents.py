"""Reads the files that users write, as kubectl does: UTF-8 or UTF-16, YAML documents or a stream of JSON objects.

Source: apimachinery `pkg/util/yaml/decoder.go`, cli-runtime `pkg/resource/visitor.go`.
"""

import codecs
import json
import re
from collections.abc import Generator, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from knarr.files.field_paths import format_path
from knarr.files.odd_spaces import find_odd_space
from knarr.kits.system.presence import descendants, is_file
from knarr.kits.text.decoding import decode_text
lazy from knarr.codec import CodecError, JsonError, YamlError, json_loads, yaml_load_all, yaml_nodes
lazy from knarr.files.limits import Budget, check_json_size, naming_limits

SUFFIXES: Final = (".json", ".yaml", ".yml")
BAD_CHARACTER: Final = "found character that cannot start any token"
SEPARATOR: Final = re.compile(rb"^---[ \t]*(?:#.*)?\r?(?:\n|\Z)", re.MULTILINE)
_DIRECTIVES: Final = re.compile(rb"(?:\s++|[%#][^\r\n]*+[\r\n])*+")
_WHITE_SPACE: Final = re.compile(r"\s*")
_TYPE_NAMES: Final = {str: "a string", bool: "true or false without quotes", list: "a list", dict: "a mapping"}

FieldPath = tuple[str | int, ...]


def to_utf8(data: bytes | str) -> bytes:
    """The text as UTF-8 without a byte order mark, for the core's parsers. Invalid bytes stay."""
    text = data.removeprefix("\N{BYTE ORDER MARK}") if isinstance(data, str) else decode_text(data, "surrogateescape")
    return text.encode(errors="surrogateescape")


def documents(data: bytes | str, *, lines_per_document: bool = False, odd_spaces: bool = False) -> Iterator[Any]:
    """Yield the non-empty documents. Raises YamlError, but only after yielding the documents before the mistake.
    For a file beyond the limits of limits.py, the error is a LimitError.

    Two options imitate kubectl more closely.
    lines_per_document: in an error, count the line number from the last `---`.
    odd_spaces: do not reject indentation with no-break spaces.
    """
    data = to_utf8(data).decode(errors="replace").encode()  # kubectl replaces bytes that are not UTF-8
    budget = Budget(len(data))
    for document in _parse_documents(data, lines_per_document, odd_spaces):
        budget.charge(document)
        yield document


def _parse_documents(data: bytes, lines_per_document: bool, odd_spaces: bool) -> Iterator[Any]:
    if not odd_spaces and (odd := find_odd_space(data)):
        raise YamlError(f"yaml: line {odd.line}: {odd.problem}")
    if data.lstrip().startswith(b"{"):
        data = yield from _json_stream(data)
    # Replace CRLF as kubectl does. Otherwise a file that was converted to CRLF twice would get empty lines.
    data = data.replace(b"\r\n", b"\n")
    if not data.endswith(b"\n"):
        data += b"\n"  # kubectl ends every line, which matters to a block scalar
    line = 0
    for index, part in enumerate(SEPARATOR.split(data)):
        # If the file begins with `---`, kubectl counts that line as part of the first document.
        is_first = index == line == 1
        part = part.removeprefix(codecs.BOM_UTF8)  # Each part can have a byte order mark if files were concatenated.
        if not _DIRECTIVES.fullmatch(part):
            yield from _parse_yaml(part, int(is_first) if lines_per_document else line)
        line += part.count(b"\n") + 1


def _json_stream(data: bytes) -> Generator[Any, None, bytes]:
    """Yield the JSON values at the start of `data`. Returns the rest, because YAML may begin with a brace too."""
    check_json_size(data)
    try:
        with naming_limits():
            document = json_loads(data)
        yield document
        return b""
    except JsonError:
        decoder, text, start = json.JSONDecoder(), data.decode(errors="replace").strip(), 0
    while start < len(text):
        try:
            _, end = decoder.raw_decode(text, start)
            document = json_loads(text[start:end])
        except ValueError, RecursionError:
            return text[start:].encode() if start else data
        yield document
        space = _WHITE_SPACE.match(text, end)
        start = space.end() if space else end
    return b""


def _parse_yaml(part: bytes, lines_before: int) -> list[Any]:
    try:
        with naming_limits():
            return yaml_load_all(part)
    except YamlError as error:
        message = re.sub(r"(?<=line )\d+", lambda number: str(int(number[0]) + lines_before), str(error), count=1)
        raise type(error)(message + name_bad_character(part, str(error))) from None


def name_bad_character(data: bytes, error: str) -> str:
    """A suffix for the parser's error message that names the rejected character, or ""."""
    if not error.endswith(BAD_CHARACTER):
        return ""
    number = re.search(r"line (\d+)", error)
    line = b"".join(data.splitlines()[int(number[1]) - 1 if number else 0 :][:1])
    if line.lstrip().startswith(b"```"):
        return ": a Markdown fence (```); remove that line"
    if re.match(rb"[ -]*\t", line):
        return ": a tab; indent with spaces"
    found = re.search(rb"(?:^|[:-]\s|[,\[{])\s*([`@%])", line)
    return f": {found[1].decode()}; put the value in quotes" if found else ""


def line_of(data: bytes, path: Sequence[str | int]) -> int:
    """The line of a field of the first document, or of the nearest parent that is found. For error messages."""
    try:
        return next((root.line_of(path) for root in yaml_nodes(to_utf8(data))), 1)
    except CodecError:
        return 1


def check_types(file: Path, data: bytes, document: Any, schema: Any, what: str) -> None:
    """Check the types of a document's values. Raises ValueError with the file, line and field of the first mismatch.

    schema: a type, a mapping of schemas, or a list with the schema of its items.
    what: the name of the whole document.
    """
    for path, expected, value in _type_mismatches(document, schema, ()):
        field = format_path(path) or what
        # The error names only the value's type, because even a number may be a password.
        actual = {bool: "a boolean", int: "a number", float: "a number"}.get(type(value)) or _TYPE_NAMES[type(value)]
        raise ValueError(f"{file}, line {line_of(data, path)}: {field} must be {_TYPE_NAMES[expected]}, not {actual}")


def _type_mismatches(value: Any, schema: Any, path: FieldPath) -> Iterator[tuple[FieldPath, type, Any]]:
    """Each value of the wrong type, with the expected type. Unknown fields are ignored, as by kubectl."""
    expected: Any = str if schema is bytes else schema if isinstance(schema, type) else type(schema)
    if not isinstance(value, expected):
        if value is not None:
            yield path, expected, value
    elif isinstance(schema, dict):
        for name, inner in schema.items():
            yield from _type_mismatches(value.get(name), inner, (*path, name))
    elif isinstance(schema, list):
        for index, item in enumerate(value):
            yield from _type_mismatches("" if item is None else item, schema[0], (*path, index))


# ---- manifests ----


def manifest_files(directory: Path, *, recursive: bool = False) -> list[Path]:
    """The manifests in a directory, sorted by name."""
    inside = sorted(descendants(directory) if recursive else directory.iterdir())
    return [file for file in inside if is_file(file) and file.suffix in SUFFIXES]


def is_compose_file(document: Any) -> bool:
    return isinstance(document, Mapping) and "kind" not in document and isinstance(document.get("services"), Mapping)


def flatten_lists(document: Any) -> Iterator[Any]:
    """The items of a list, or the document itself. Items of a typed list, such as a PodList, need no kind."""
    if not is_list(document):
        yield document
        return
    kind = document["kind"].removesuffix("List")
    for item in document["items"] or []:
        if kind and isinstance(item, Mapping) and not item.get("kind") and not item.get("apiVersion"):
            item = {**item, "apiVersion": document.get("apiVersion"), "kind": kind}
        yield from flatten_lists(item)


def is_list(document: Any) -> bool:
    if not isinstance(document, Mapping) or not isinstance(document.get("items", ""), list | None):
        return False
    return isinstance(document.get("kind"), str) and document["kind"].endswith("List")
