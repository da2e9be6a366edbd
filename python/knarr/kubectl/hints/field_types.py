"""Compares an object of a built-in kind with the fields that its kind has."""

import re
from collections.abc import Iterator
from typing import Any, Final

from knarr.codec import Quantity, QuantityError
from knarr.files.documents import FieldPath
from knarr.kubectl.apply.patch_schema import Schema, find_schema
from knarr.kubectl.hints.field_names import SPLIT_ITEM_CURE, Ancestry, explain_unknown, is_split_item
from knarr.kubectl.hints.mistake import Mistake
from knarr.kubectl.session import Object

_FOUND_TYPES: Final = {
    bool: "true or false",
    int: "a number",
    float: "a number",
    str: "a string",
    list: "a list",
    dict: "a mapping",
}
#: For each scalar type of the API: the Python types that it accepts, and its description in a hint.
_SCALARS: Final[dict[str, tuple[tuple[type, ...], str]]] = {
    **dict.fromkeys(("string", "bytes", "Time", "MicroTime"), ((str,), "a string")),
    **dict.fromkeys(("int32", "int64"), ((int,), "a whole number")),
    "bool": ((bool,), "true or false"),
    "double": ((int, float), "a number"),
    "IntOrString": ((int, str), "a whole number or a string"),
    "Quantity": ((int, float, str), "a quantity such as 512Mi"),
}
#: Advice for fields that are written differently than in Compose. The key is (type name, field name).
_EXAMPLES: Final = {
    ("Container", "env"): "write each variable as `- {name: NAME, value: VALUE}`",
    ("Container", "envFrom"): "write each source as `- secretRef: {name: NAME}`",
    ("Container", "command"): "write each word as an item, or [sh, -c, COMMAND] for a shell",
    ("Container", "args"): "write each word as an item",
    ("ExecAction", "command"): "write each word as an item, or [sh, -c, COMMAND] for a shell",
    ("Container", "ports"): "write each port as `- containerPort: 8000`; a Service publishes it",
    ("Container", "volumeMounts"): "write each mount as `- {name: VOLUME, mountPath: /PATH}`",
    ("PodSpec", "containers"): "write each container as `- {name: NAME, image: IMAGE}`",
    ("PodSpec", "volumes"): "write each volume as `- {name: NAME, persistentVolumeClaim: {claimName: CLAIM}}`",
    ("PodSpec", "imagePullSecrets"): "write each Secret as `- name: NAME`",
    ("ServiceSpec", "ports"): "write each port as `- {port: 80, targetPort: 8000}`",
    ("ServiceSpec", "selector"): "write the pods' labels directly, as `app: web`, without matchLabels",
    ("ObjectMeta", "labels"): "write each label as `KEY: VALUE`",
    ("Volume", "hostPath"): "write `{path: /PATH}`",
    ("Volume", "persistentVolumeClaim"): "write `{claimName: CLAIM}`",
}
_NAMED_ITEMS: Final = ("EnvVar", "Container", "Volume", "VolumeMount")
_BASE64: Final = re.compile(r"([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")


def is_built_in(document: Object) -> bool:
    return _schema_of(document) is not None


def _schema_of(document: Object) -> Schema | None:
    return find_schema(str(document.get("apiVersion")), str(document.get("kind")))


def mistakes_of(document: Object, *, with_unknown_fields: bool) -> Iterator[Mistake]:
    """The mistakes in a document's fields. For a custom resource, only the metadata is checked."""
    schema = _schema_of(document)
    if schema is None:
        schema = find_schema("v1", "ConfigMap")
        document = {"metadata": document.get("metadata")}
    assert schema is not None
    yield from _Walk(with_unknown_fields).value(document, schema, (), (), "")


class _Walk:
    def __init__(self, with_unknown_fields: bool) -> None:
        self._with_unknown_fields = with_unknown_fields

    def value(self, value: Any, schema: Schema, path: FieldPath, above: Ancestry, example: str) -> Iterator[Mistake]:
        """Check one value.

        example: advice for the user on how to write the last field in `path`.
        """
        shape = schema.shape
        if value is None:
            if shape.startswith("#") and isinstance(path[-1], int):
                yield Mistake(path, "this item is empty; remove its `-`")
            return
        if shape in _SCALARS:
            if problem := _scalar_problem(value, shape, path, example):
                yield Mistake(path, problem)
        elif shape.startswith("[]") and not isinstance(value, list):
            yield Mistake(path, _mismatch("a list", value, example or "begin each item with `- `"))
        elif shape.startswith(("{}", "#")) and not isinstance(value, dict):
            yield Mistake(path, _mismatch("a mapping", value, example or "write `KEY: VALUE`, with a space"))
        elif shape.startswith("#"):
            yield from self._fields(value, schema, path, above)
        elif shape.startswith(("[]", "{}")):
            inner = Schema(schema.types, shape[2:])
            for step, item in enumerate(value) if isinstance(value, list) else value.items():
                if isinstance(value, list) and is_split_item(value, step) and inner.name in _NAMED_ITEMS:
                    yield Mistake((*path, step), SPLIT_ITEM_CURE)
                yield from self.value(item, inner, (*path, step), above, example)

    def _fields(self, value: Object, schema: Schema, path: FieldPath, above: Ancestry) -> Iterator[Mistake]:
        fields = schema.fields()
        above = (*above, (path, schema))
        for name, item in value.items():
            if name in fields:
                example = _EXAMPLES.get((schema.name, name), "")
                yield from self.value(item, fields[name], (*path, name), above, example)
            elif self._with_unknown_fields:
                yield Mistake((*path, name), f"unknown field; {explain_unknown(name, item, above)}")


def _mismatch(expected: str, value: Any, cure: str) -> str:
    return f"must be {expected}, not {_FOUND_TYPES[type(value)]}" + (f"; {cure}" if cure else "")


def _scalar_problem(value: Any, shape: str, path: FieldPath, example: str) -> str:
    types, expected = _SCALARS[shape]
    if type(value) not in types:
        return _mismatch(expected, value, _scalar_cure(value, types) or example)
    if shape == "int32" and not -(1 << 31) <= value < 1 << 31:
        return "the number is too large"
    if shape == "bytes" and not _BASE64.fullmatch(re.sub(r"[\r\n]", "", value)):
        advice = "; put plain text into stringData instead" if path[0] == "data" else ""
        return f"must be base64{advice}"
    if shape.endswith("Time") and not re.match(r"\d{4}-\d\d-\d\dT", value):
        return "must be a time such as 2030-01-31T12:00:00Z"
    return _quantity_problem(value, path) if shape == "Quantity" and isinstance(value, str) else ""


def _scalar_cure(value: Any, types: tuple[type, ...]) -> str:
    if not isinstance(value, str):
        return "put it in quotes" if types == (str,) and not isinstance(value, list | dict) else ""
    if "$" in value:
        return "variables in a manifest are not filled in"
    if re.fullmatch("true|false" if bool in types else r"-?\d+", value):
        return "remove the quotes"
    if re.fullmatch(r"(\d+[hms])+", value):
        return "write seconds, without a unit"
    return "write one port, without a colon" if re.fullmatch(r"\d+:\d+", value) else ""


def _quantity_problem(text: str, path: FieldPath) -> str:
    try:
        Quantity(text.strip())
    except QuantityError:
        pass
    else:
        return ""
    cure = "write a number of cores such as 0.5, or 500m" if path[-1] == "cpu" else "write one such as 512Mi or 2Gi"
    if "$" in text:
        cure = "variables in a manifest are not filled in"
    elif path[-1] != "cpu" and (match := re.fullmatch(r"([\d.]+) ?([kmgt])i?b?", text, re.IGNORECASE)):
        cure = f"write {match[1]}{match[2].upper()}i"
    return f"{text} is not a quantity; {cure}"
