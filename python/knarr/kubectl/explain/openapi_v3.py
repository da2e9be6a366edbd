"""Describes a field of a kind, from the server's OpenAPI document.

A schema may refer to others: `$ref` names a schema in the document, `allOf` lists several, and arrays and maps have a
schema for their items. Descriptions and fields are collected from all these schemas. A schema may contain itself, so
each function tracks the references that it has already followed.

Source: kubectl `pkg/explain/v2/templates/plaintext.tmpl`.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from knarr.kits.text.gofmt import format_value
from knarr.kubectl.session import Object

_WIDTH: Final = 80
_ENUM_MAX: Final = 4  # how many enum values are shown for each field


def find_kind_schema(document: Object, group: str, version: str, kind: str) -> Object | None:
    wanted = {"group": group, "version": version, "kind": kind}
    schemas = document["components"]["schemas"]
    found = (schemas[name] for name in sorted(schemas))
    return next((schema for schema in found if wanted in schema.get("x-kubernetes-group-version-kind", ())), None)


class Explainer:
    """Explains a schema. With `recursive`, it lists nested fields without their descriptions."""

    def __init__(self, document: Object, *, recursive: bool, max_depth: int = 0) -> None:
        self._document = document
        self._recursive = recursive
        self._max_depth = max_depth

    def text(self, schema: Object, path: Sequence[str], visited: frozenset[str] = frozenset()) -> str:
        """The explanation of the field at a path, or "" if there is no such field."""
        name, resolved = self._resolve(schema)
        if not path:
            fields = self._format_fields(schema, 1)
            about = _indent(wrap(self._description(schema) or "<empty>", _WIDTH - 4), 4)
            return f"DESCRIPTION:\n{about}\n{_format_external_docs(resolved, 0, 4)}" + (
                f"FIELDS:\n{fields}" if fields else ""
            )
        if name in visited:
            return ""
        field = (resolved.get("properties") or {}).get(path[0])
        if field is not None:
            head = f"FIELD: {path[0]} <{self._type_name(field)}>\n{_format_enum(field)}\n\n" if len(path) == 1 else ""
            rest = self.text(field, path[1:])
            return head + rest if rest else ""
        visited |= {name} if name else set()
        inner = resolved.get("items") or resolved.get("additionalProperties")
        if isinstance(inner, dict):
            return self.text(inner, path, visited)
        return next(filter(None, (self.text(part, path, visited) for part in resolved.get("allOf") or [])), "")

    def _resolve(self, schema: Object) -> tuple[str, Object]:
        """Return the schema's `$ref` and the schema that it refers to. Without a `$ref`, return "" and `schema`."""
        name = schema.get("$ref") or ""
        found = self._document
        for part in filter(None, name.partition("#")[2].split("/")):
            found = found.get(part) or {}
        return name, found if name and found else schema

    def _subschemas(self, resolved: Object) -> Iterator[Object]:
        yield from resolved.get("allOf") or []
        for field in ("items", "additionalProperties"):
            if isinstance(resolved.get(field), dict):
                yield resolved[field]

    def _description(self, schema: Object) -> str:
        _, resolved = self._resolve(schema)
        own = resolved.get("description")
        return (f"{own}\n" if own else "") + "".join(map(self._description, self._subschemas(resolved)))

    def _format_fields(self, schema: Object, level: int, visited: frozenset[str] = frozenset()) -> str:
        name, resolved = self._resolve(schema)
        if name in visited:
            return ""
        visited |= {name} if name else set()
        properties = resolved.get("properties") or {}
        text = ""
        for field in sorted(properties):
            text += self._format_field(field, properties[field], level, required=field in resolved.get("required", ()))
            if self._recursive and level != self._max_depth:
                text += self._format_fields(properties[field], level + 1, visited)
        return text + "".join(self._format_fields(part, level, visited) for part in self._subschemas(resolved))

    def _format_field(self, name: str, schema: Object, level: int, *, required: bool) -> str:
        indent = "  " * level
        text = f"{indent}{name}\t<{self._type_name(schema)}>{' -required-' if required else ''}"
        values = [_format_enum_value(value) for value in schema.get("enum") or []]
        if values:
            text += f"\n{indent}enum: {', '.join(values[:_ENUM_MAX])}{', ....' if len(values) > _ENUM_MAX else ''}"
        if self._recursive:
            return f"{text}\n"
        about = wrap(schema.get("description") or "<no description>", _WIDTH - 2 - len(indent))
        docs = _format_external_docs(schema, len(indent) + 2, len(indent) + 4)
        return f"{text}\n{_indent(about, len(indent) + 2)}\n{docs}\n"

    def _type_name(self, schema: Object) -> str:
        """The type's name, such as `string`, `[]Container` or `map[string]string`."""
        if schema.get("items"):
            return f"[]{self._type_name(schema['items'])}"
        if isinstance(schema.get("additionalProperties"), dict):
            return f"map[string]{self._type_name(schema['additionalProperties'])}"
        parts = schema.get("allOf") or []
        if len(parts) == 1 and not schema.get("properties"):
            return self._type_name(parts[0])
        name, resolved = self._resolve(schema)
        kind: str = resolved.get("type") or ""
        if name and (resolved is schema or kind in ("", "object")):
            return name.rpartition("/")[2].rpartition(".")[2] or "Object"
        return "Object" if kind in ("", "object") else kind


def _format_external_docs(schema: Object, title_indent: int, indent: int) -> str:
    docs = schema.get("externalDocs")
    if not docs:
        return ""
    parts = [wrap(docs.get("description") or "", _WIDTH - indent), f"URL: {docs['url']}" if docs.get("url") else ""]
    return f"\n{' ' * title_indent}EXTERNAL DOCS:\n" + "".join(f"{_indent(part, indent)}\n" for part in parts if part)


def _format_enum(schema: Object) -> str:
    values = schema.get("enum") or []
    return "ENUM:" + "".join(f"\n    {_format_enum_value(value)}" for value in values) if values else ""


def _format_enum_value(value: object) -> str:
    return '""' if value == "" else format_value(value)


def _indent(text: str, spaces: int) -> str:
    pad = " " * spaces
    return pad + text.replace("\n", f"\n{pad}")


def wrap(text: str, width: int) -> str:
    """Break lines at spaces. A word of `width` or more stays on the current line. Source: mitchellh/go-wordwrap."""
    out, line, spaces, word = "", 0, "", ""
    for char in text:
        if char == "\n":
            out += spaces + word if word or line + len(spaces) <= width else ""
            out, line, spaces, word = out + char, 0, "", ""
        elif char.isspace() and char != "\xa0":
            if word:
                out, line, spaces, word = out + spaces + word, line + len(spaces) + len(word), "", ""
            spaces += char
        else:
            word += char
            if line + len(spaces) + len(word) > width > len(word):
                out, line, spaces = out + "\n", 0, ""
    return out + spaces + word if word or line + len(spaces) <= width else out
