"""OpenAPI v2 as gnostic protobuf, the format that Go clients request from `/openapi/v2`.

This is a small encoder with a table of the messages in gnostic's `openapiv2/OpenAPIv2.proto`. The document is plain
JSON, and the table maps the keys of each message to its fields. Extensions (`x-...`) are NamedAny fields with a YAML
text; JSON is valid YAML, except for a few characters.
"""

import json
import re
import struct
import sys
from collections.abc import Callable, Mapping
from typing import Any

from knarr.kits.varint import encode_varint

MEDIA_TYPE = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
# The Content-Type of the response: `@` is not allowed in a media type, so kube-apiserver writes a dot.
CONTENT_TYPE = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"

Encode = Callable[[Any], bytes]

_INT64 = range(-(2**63), 2**63)
_NOT_IN_YAML = re.compile(r"[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")
_REPEATED = {
    "Document": ("security",),
    "PathItem": ("parameters",),
    "Operation": ("tags", "produces", "consumes", "parameters", "schemes"),
    "Schema": ("required", "enum", "allOf"),
}


def encode_delimited(field: int, payload: bytes) -> bytes:
    return encode_varint(field << 3 | 2) + encode_varint(len(payload)) + payload


def encode_string(field: int, value: str) -> bytes:
    return encode_delimited(field, value.encode())


def _encode_any(value: Any) -> bytes:
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False)
    return encode_string(2, _NOT_IN_YAML.sub(lambda match: f"\\u{ord(match[0]):04x}", text) + "\n")


def _named_value(name: str, value: bytes) -> bytes:
    return encode_string(1, name) + encode_delimited(2, value)


# Messages by name: JSON key -> (field number, form). A form is `string`, `bool`, `int`, `double`, `any`, the name of a
# message, or `map:M` (a message whose field 1 is a repeated NamedM). The key `x` gives the field number of
# vendor_extension.
MESSAGES: Mapping[str, Mapping[str, tuple[int, str]]] = {
    "Document": {
        "swagger": (1, "string"),
        "info": (2, "Info"),
        "paths": (8, "Paths"),
        "definitions": (9, "map:Schema"),
        "security": (12, "SecurityRequirement"),
        "securityDefinitions": (13, "map:Security"),
        "x": (16, ""),
    },
    "Info": {"title": (1, "string"), "version": (2, "string"), "x": (7, "")},
    "PathItem": {
        "get": (2, "Operation"),
        "put": (3, "Operation"),
        "post": (4, "Operation"),
        "delete": (5, "Operation"),
        "options": (6, "Operation"),
        "head": (7, "Operation"),
        "patch": (8, "Operation"),
        "parameters": (9, "Parameter"),
        "x": (10, ""),
    },
    "Operation": {
        "tags": (1, "string"),
        "summary": (2, "string"),
        "description": (3, "string"),
        "operationId": (5, "string"),
        "produces": (6, "string"),
        "consumes": (7, "string"),
        "parameters": (8, "Parameter"),
        "responses": (9, "Responses"),
        "schemes": (10, "string"),
        "deprecated": (11, "bool"),
        "x": (13, ""),
    },
    "BodyParameter": {
        "description": (1, "string"),
        "name": (2, "string"),
        "in": (3, "string"),
        "required": (4, "bool"),
        "schema": (5, "Schema"),
    },
    "QueryParameter": {
        "required": (1, "bool"),
        "in": (2, "string"),
        "description": (3, "string"),
        "name": (4, "string"),
        "type": (6, "string"),
        "format": (7, "string"),
        "uniqueItems": (20, "bool"),
    },
    "PathParameter": {
        "required": (1, "bool"),
        "in": (2, "string"),
        "description": (3, "string"),
        "name": (4, "string"),
        "type": (5, "string"),
        "format": (6, "string"),
        "uniqueItems": (19, "bool"),
    },
    "Response": {"description": (1, "string"), "schema": (2, "SchemaItem")},
    "ApiKey": {"type": (1, "string"), "name": (2, "string"), "in": (3, "string"), "description": (4, "string")},
    "ExternalDocs": {"description": (1, "string"), "url": (2, "string")},
    "Schema": {
        "$ref": (1, "string"),
        "format": (2, "string"),
        "title": (3, "string"),
        "description": (4, "string"),
        "default": (5, "any"),
        "multipleOf": (6, "double"),
        "maximum": (7, "double"),
        "exclusiveMaximum": (8, "bool"),
        "minimum": (9, "double"),
        "exclusiveMinimum": (10, "bool"),
        "maxLength": (11, "int"),
        "minLength": (12, "int"),
        "pattern": (13, "string"),
        "maxItems": (14, "int"),
        "minItems": (15, "int"),
        "uniqueItems": (16, "bool"),
        "maxProperties": (17, "int"),
        "minProperties": (18, "int"),
        "required": (19, "string"),
        "enum": (20, "any"),
        "additionalProperties": (21, "AdditionalProperties"),
        "type": (22, "Type"),
        "items": (23, "Items"),
        "allOf": (24, "Schema"),
        "properties": (25, "map:Schema"),
        "readOnly": (27, "bool"),
        "externalDocs": (29, "ExternalDocs"),
        "example": (30, "any"),
        "x": (31, ""),
    },
}


def _encode_parameter(value: Any) -> bytes:
    """Encode a body, query or path parameter, wrapped in the messages Parameter and ParametersItem."""
    where = value["in"]
    if where == "body":
        parameter = encode_delimited(1, encode_message("BodyParameter", value))
    elif where == "query":
        parameter = encode_delimited(2, encode_delimited(3, encode_message("QueryParameter", value)))
    elif where == "path":
        parameter = encode_delimited(2, encode_delimited(4, encode_message("PathParameter", value)))
    else:
        raise ValueError(f"a parameter in {where!r}")
    return encode_delimited(1, parameter)


def _encode_map(field: int, form: str, values: Mapping[str, Any]) -> bytes:
    entries = (_named_value(name, encode_message(form, each)) for name, each in values.items())
    return b"".join(encode_delimited(field, entry) for entry in entries)


CUSTOM_ENCODERS: Mapping[str, Encode] = {
    "any": _encode_any,
    "Parameter": _encode_parameter,
    "Responses": lambda value: _encode_map(1, "ResponseValue", value),
    "ResponseValue": lambda value: encode_delimited(1, encode_message("Response", value)),
    "SecurityRequirement": lambda value: _encode_map(1, "StringArray", value),
    "StringArray": lambda value: b"".join(encode_string(1, each) for each in value),
    "Paths": lambda value: _encode_map(2, "PathItem", value),
    "Security": lambda value: encode_delimited(2, encode_message("ApiKey", value)),
    "SchemaItem": lambda value: encode_delimited(1, encode_message("Schema", value)),
    "AdditionalProperties": lambda value: (
        encode_varint(2 << 3) + encode_varint(int(value))
        if isinstance(value, bool)
        else encode_delimited(1, encode_message("Schema", value))
    ),
    "Type": lambda value: encode_string(1, value),
    "Items": lambda value: encode_delimited(1, encode_message("Schema", value)),
}


def _encode_field(number: int, form: str, value: Any) -> bytes:
    if form == "string":
        return encode_string(number, value)
    if form == "bool" and type(value) is bool:
        return encode_varint(number << 3) + b"\x01" if value else b""
    if form == "int" and type(value) is int and value in _INT64:
        return encode_varint(number << 3) + encode_varint(value)
    if form == "double" and type(value) in (int, float) and abs(value) <= sys.float_info.max:
        return encode_varint(number << 3 | 1) + struct.pack("<d", value)
    if form in ("bool", "int", "double"):
        raise ValueError(f"{value!r:.40} does not fit the type {form}")
    if form.startswith("map:"):
        return encode_delimited(number, _encode_map(1, form.removeprefix("map:"), value))
    return encode_delimited(number, encode_message(form, value))


def encode_message(name: str, value: Any) -> bytes:
    """Encode a JSON value as the protobuf message `name`. Raises one of `checks.MALFORMED` if it does not fit."""
    if name in CUSTOM_ENCODERS:
        return CUSTOM_ENCODERS[name](value)
    fields = MESSAGES[name]
    out = []
    for key, part in value.items():
        if key.startswith("x-"):
            out.append(encode_delimited(fields["x"][0], _named_value(key, _encode_any(part))))
            continue
        if key not in fields:
            raise ValueError(f"{name} has no field {key!r}")
        number, form = fields[key]
        if key not in _REPEATED.get(name, ()):
            out.append(_encode_field(number, form, part))
        elif isinstance(part, list):
            out += [_encode_field(number, form, one) for one in part]
        else:
            raise ValueError(f"{key} is not a list")
    return b"".join(out)


def encode(document: Mapping[str, Any]) -> bytes:
    """A swagger document as gnostic protobuf."""
    return encode_message("Document", document)
