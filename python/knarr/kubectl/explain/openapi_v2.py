"""`explain -o plaintext-openapiv2`: kubectl's format before 1.27, built from the OpenAPI v2 document.

Source: kubectl `pkg/explain/formatter.go`, `model_printer.go` and `fields_printer.go`.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object

_WIDTH: Final = 80
_BULLET: Final = re.compile(r"(\d+\.?|-|\*)\s")
_FIELD_INDENT: Final = 3
_DESCRIPTION_INDENT: Final = 5


class V2Explainer:
    """Explains a schema. With `recursive`, it lists nested fields without their descriptions."""

    def __init__(self, document: Object, *, recursive: bool, max_depth: int = 0) -> None:
        self._definitions: Object = document["definitions"]
        self._recursive = recursive
        self._max_depth = max_depth

    def text(self, group: str, version: str, kind: str, path: Sequence[str]) -> str:
        """Explain the field at `path` of a kind. Raises CommandError."""
        wanted = {"group": group, "version": version, "kind": kind}
        definitions = self._definitions.values()
        schema = next((each for each in definitions if wanted in each.get("x-kubernetes-group-version-kind", ())), None)
        if schema is None:
            raise CommandError(f'couldn\'t find resource for "{group}/{version}, Kind={kind}"')
        for name in path:
            schema = self._field_schema(schema, name)
        header = f"KIND:     {kind}\nVERSION:  {f'{group}/' if group else ''}{version}\n\n"
        return header + self._format_model(schema, path)

    def _field_schema(self, schema: Object, name: str) -> Object:
        *_, inner = self._schema_chain(schema)
        if "properties" not in inner:
            return inner
        if name not in inner["properties"]:
            raise CommandError(f'field "{name}" does not exist')
        field: Object = inner["properties"][name]
        return field

    def _schema_chain(self, schema: Object) -> Iterator[Object]:
        """Yield the schema, and then follow references, list items and map values to the innermost schema."""
        while True:
            yield schema
            inner = schema.get("items") or schema.get("additionalProperties")
            if schema.get("$ref"):
                schema = self._definitions[schema["$ref"].rpartition("/")[2]]
            elif isinstance(inner, dict) and "properties" not in schema:
                schema = inner
            else:
                return

    def _type_name(self, schema: Object) -> str:
        name = ""
        for each in self._schema_chain(schema):
            if each.get("type") == "array":
                name += "[]"
            elif each.get("type") == "object" and "properties" not in each:
                name += "map[string]"
            elif "properties" in each:
                name += "Object"
            elif not each.get("$ref"):
                name += each.get("type") or ""
        return name

    def _format_model(self, schema: Object, path: Sequence[str]) -> str:
        chain = list(self._schema_chain(schema))
        has_fields = "properties" in chain[-1]
        text = ""
        if path and (has_fields or chain[-1].get("type")):
            text = f"{'RESOURCE: ' if has_fields else 'FIELD:    '}{path[-1]} <{self._type_name(schema)}>\n\n"
        texts = [each.get("description") or "" for each in chain]
        parts = [("\n" if at else "") + _indent(about, _DESCRIPTION_INDENT) for at, about in enumerate(texts) if about]
        text += "DESCRIPTION:\n" + ("".join(parts) or _indent("<empty>", _DESCRIPTION_INDENT))
        return text + ("\nFIELDS:\n" + self._format_fields(chain[-1], _FIELD_INDENT, ()) if has_fields else "")

    def _format_fields(self, schema: Object, indent: int, ancestors: tuple[int, ...]) -> str:
        """List a schema's fields. ancestors: the enclosing schemas, to stop recursion."""
        text = ""
        properties = schema.get("properties") or {}
        for name in sorted(properties):
            field = properties[name]
            text += f"{' ' * indent}{name}\t<{self._type_name(field)}>"
            if self._recursive:
                *_, inner = self._schema_chain(field)
                text += "\n"
                if id(inner) not in ancestors and len(ancestors) + 1 != self._max_depth:
                    text += self._format_fields(inner, indent + _FIELD_INDENT, (*ancestors, id(inner)))
            else:
                text += " -required-\n" if name in schema.get("required", ()) else "\n"
                text += _indent(field.get("description") or "", indent + _DESCRIPTION_INDENT - _FIELD_INDENT) + "\n"
        return text


def _indent(text: str, indent: int) -> str:
    lines = wrap(text, _WIDTH - indent)
    return "".join(f"{' ' * indent}{line}\n" if line else "\n" for line in lines)


def wrap(text: str, width: int) -> list[str]:
    """Join the lines of paragraphs, and break them at spaces. Code, lists and empty lines stay as they are."""
    found: list[str] = []
    words: list[str] = []

    def flush() -> None:
        if words:
            found.append(" ".join(words))
            words.clear()

    for line in text.split("\n"):
        if line.startswith("    "):
            flush()
            found.append(line)
        elif found and not line.strip():
            flush()
            found.append("")
        else:
            if (words and words[-1].endswith(":")) or not line.strip() or _BULLET.match(line.strip()):
                flush()
            for word in line.split():
                if words and len(" ".join([*words, word])) > width:
                    flush()
                words.append(word)
    flush()
    return found
