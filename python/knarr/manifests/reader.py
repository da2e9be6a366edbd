"""Parses a manifest into objects with line numbers, so that an error from the server can be traced to a line."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.codec import YamlError, YamlNode
from knarr.files.documents import documents, flatten_lists, to_utf8
from knarr.files.field_paths import steps_to
from knarr.files.own_files import FileError, syntax_trees, to_file_error
from knarr.kits.objects import Object

# The output of `get -o yaml` has these fields. The server would take them as preconditions, or reject them.
_SERVER_FIELDS: Final = ("uid", "resourceVersion", "managedFields", "creationTimestamp", "generation")
_FIELD_IN_MESSAGE: Final = re.compile(r'unknown field "([^"]+)"|\s\.(\S+): |struct field \w*\.(\S+)')
_QUANTITY_MAPS: Final = ("limits", "requests", "hard", "capacity", "default", "defaultRequest", "min", "max")
_UNNAMED_FIELDS: Final = (
    ("quantit", _QUANTITY_MAPS, r"[-+]?[\d.]+([numkMGTPE]|[KMGTPE]i|[eE][-+]?\d+)?"),
    ("base64", ("data", "binaryData"), r"(([A-Za-z0-9+/=]\n?){4})*"),
)
"""Common errors that name no field: words of the message, the mappings to search, and the form of a right value."""


@dataclass(frozen=True, slots=True, eq=False)
class Manifest:
    """One object of a file."""

    body: Object
    line: int = 1
    node: YamlNode | None = None

    @property
    def kind(self) -> str:
        return str(self.body["kind"])

    @property
    def name(self) -> str:
        return str(self.body["metadata"]["name"])

    @property
    def namespace(self) -> str:
        return self.body["metadata"].get("namespace") or "default"

    @property
    def key(self) -> tuple[str, str, str, str]:
        return self.body["apiVersion"].rpartition("/")[0], self.kind, self.namespace, self.name

    def error(self, problem: str, field: str = "") -> FileError:
        """An error at the line of a field, such as `spec.ports[0].port`."""
        line = self.node.line_of(list(steps_to(field, self.body))) if self.node and field else self.line
        return FileError(line, f"{self.kind} {self.name}: {' '.join(problem.split())}")

    def rejection(self, error: ApiError) -> FileError:
        """The server's error, at the first field that it names."""
        fields = [cause["field"] for cause in error.causes() if cause.get("field") not in (None, "", "patch")]
        fields += ["".join(groups) for groups in _FIELD_IN_MESSAGE.findall(error.message)]
        for words, parents, form in _UNNAMED_FIELDS:
            if words in error.message:
                fields += _malformed_fields(self.body, parents, form)
        if error.code == 404:
            fields.append("metadata.namespace")
        return self.error(error.message, fields[0] if fields else "")


def _malformed_fields(value: Any, parents: tuple[str, ...], form: str, field: str = "") -> Iterator[str]:
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from _malformed_fields(item, parents, form, f"{field}[{index}]")
    elif isinstance(value, dict):
        for key, item in value.items():
            if isinstance(item, str) and field.rpartition(".")[2] in parents and not re.fullmatch(form, item):
                yield f"{field}.{key}"
            yield from _malformed_fields(item, parents, form, f"{field}.{key}")


def read_manifests(data: bytes) -> list[Manifest]:
    """All objects of a file. Raises FileError if any of them is malformed."""
    found, errors = read_each_manifest(data)
    if errors:
        raise errors[0]
    return found


def read_each_manifest(data: bytes) -> tuple[list[Manifest], list[FileError]]:
    """The objects of a file, and an error for each malformed one. Raises FileError if the syntax is wrong."""
    try:
        values = [each for each in documents(data) if each is not None]
    except YamlError as error:
        if not to_utf8(data).lstrip().startswith(b"{"):
            syntax_trees(data)  # Parse again, because this parser raises a better error for some mistakes.
        raise to_file_error(error) from None
    roots = _syntax_trees_of(data)
    found, errors = [], []
    for index, value in enumerate(values):
        root = roots[index] if len(roots) == len(values) else None
        if root is not None and (joined := _joined_documents_error(root)):
            errors.append(joined)
            continue
        items = list(flatten_lists(value))
        for item, node in zip(items, [root] if items == [value] else _item_nodes(root, len(items)), strict=True):
            try:
                found.append(_validate_manifest(item, node))
            except FileError as malformed:
                errors.append(malformed)
    return found, errors


def _syntax_trees_of(data: bytes) -> list[YamlNode]:
    """Parse syntax trees; empty on failure. Also accepts text that kubectl reads although it is not valid YAML."""
    text = to_utf8(data).decode(errors="replace").replace("\N{BYTE ORDER MARK}", "")
    if text.lstrip().startswith("{"):
        text = re.sub(r"(?m)^\{", "--- {", text)
    try:
        return syntax_trees(text.encode())
    except FileError:
        return []


def _item_nodes(root: YamlNode | None, count: int) -> list[YamlNode | None]:
    nodes = [item for key, value in root.entries if key.text == "items" for item in value.items] if root else []
    return [*nodes] if len(nodes) == count else [root] * count


def _joined_documents_error(root: YamlNode) -> FileError | None:
    """The error for two objects in one YAML document.

    Without `---`, the second object would silently replace the first.
    """
    seen = set()
    for key, _ in root.entries if root.kind == "mapping" else ():
        if key.text in seen and key.text != "<<":
            return FileError(key.line, f"{key.text} is given twice; separate objects with a line `---`")
        seen.add(key.text)
    return None


def _validate_manifest(body: Any, node: YamlNode | None) -> Manifest:
    line = node.line if node else 1
    if not isinstance(body, dict):
        raise FileError(line, "expected an object with apiVersion, kind and metadata")
    metadata = body["metadata"] if isinstance(body.get("metadata"), dict) else {}
    for field, value in (
        ("apiVersion", body.get("apiVersion")),
        ("kind", body.get("kind")),
        ("metadata.name", metadata.get("name")),
        ("metadata.namespace", "default" if metadata.get("namespace") in (None, "") else metadata["namespace"]),
    ):
        if not isinstance(value, str) or not value:
            problem = "is missing" if value in (None, "") else "must be a string; put it in quotes"
            raise FileError(node.line_of(field.split(".")) if node else line, f"{field} {problem}")
    metadata = {key: value for key, value in metadata.items() if key not in _SERVER_FIELDS}
    return Manifest(body | {"metadata": metadata}, line, node)
