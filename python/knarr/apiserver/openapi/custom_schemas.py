"""OpenAPI schemas of custom kinds, as pure functions of the schemas in their definitions.

OpenAPI v2 is less expressive than v3, and kubectl would misread some constructs. So Kubernetes leaves out whatever v2
cannot express. Source: apiextensions-apiserver `pkg/controller/openapi/{builder,v2}`.
"""

from collections.abc import Mapping
from functools import cache
from typing import Any, Final

from knarr.conventions.type_tables import load_type_table
from knarr.kits.objects import Object

META: Final = "io.k8s.apimachinery.pkg.apis.meta.v1."
_COMBINATORS: Final = ("allOf", "anyOf", "oneOf", "not")
_OMITTED_KEYS: Final = ("id", "$schema", "$ref", "additionalItems", "definitions", "dependencies", "patternProperties")
"""Validation accepts most of these keys only while they are empty."""
_BUILT_IN_PREFIXES: Final = tuple(
    f"io.k8s.{module}." for module in ("api", "apiextensions-apiserver", "apimachinery", "kube-aggregator", "metrics")
)
_PRESERVE: Final = "x-kubernetes-preserve-unknown-fields"
_EMBEDDED: Final = "x-kubernetes-embedded-resource"
_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]


def schema_name(kind: Mapping[str, Any]) -> str:
    """The name of a kind's schema, such as `com.example.stable.v1.CronTab`."""
    group = ".".join(reversed(kind["group"].split(".")))
    name = f"{group}.{kind['version']}.{kind['kind']}"
    # Never replace a built-in schema. No group has an underscore, so a name with this prefix cannot collide.
    return f"custom_{name}" if name.startswith(_BUILT_IN_PREFIXES) else name


def list_kind(kind: Mapping[str, Any]) -> str:
    return str(kind.get("listKind") or f"{kind['kind']}List")


def list_schema_name(kind: Mapping[str, Any]) -> str:
    return schema_name({**kind, "kind": list_kind(kind)})


@cache
def _common_field_descriptions() -> Object:
    """The descriptions of the fields that every object has."""
    docs = load_type_table("descriptions")
    fields = {
        field: docs[f"{META}PartialObjectMetadata"]["f"][field]["d"] for field in ("apiVersion", "kind", "metadata")
    }
    return fields | {"list": docs[f"{META}PartialObjectMetadataList"]["f"]["metadata"]["d"]}


def _common_properties(version: int, prefix: str) -> Object:
    docs = _common_field_descriptions()
    return {
        "apiVersion": {"description": docs["apiVersion"], "type": "string"},
        "kind": {"description": docs["kind"], "type": "string"},
        "metadata": _ref(version, prefix, "ObjectMeta", docs["metadata"]),
    }


def _ref(version: int, prefix: str, kind: str, description: str) -> Object:
    ref = {"$ref": f"{prefix}{META}{kind}"}
    return {"description": description} | (ref if version == 2 else {"allOf": [ref]})


def schemas(version: int, kind: Mapping[str, Any], schema: Object) -> dict[str, Object]:
    """The schemas of a kind and of its lists, by name, for OpenAPI `version` 2 or 3. kind: the kind's document."""
    prefix = "#/definitions/" if version == 2 else "#/components/schemas/"

    def extensions(of: str) -> Object:
        gvk = {"group": kind["group"], "kind": of, "version": kind["version"]}
        fields = [{"fieldPath": one["field"]} for one in kind["selectable"] if not _is_hidden(one)]
        return {"x-kubernetes-group-version-kind": [gvk]} | (
            {"x-kubernetes-selectable-fields": fields} if fields else {}
        )

    if not schema or (version == 2 and schema.get(_PRESERVE)):
        # Publish no properties, because kubectl would reject every field that is not listed.
        one: Object = {"type": "object"}
    else:
        one = _convert_schema(version, schema)
        _add_embedded_metadata(version, prefix, one)
        one["properties"] = one.get("properties", {}) | _common_properties(version, prefix)
    doc = (
        f"List of {kind['plural']}. More info: "
        "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md"
    )
    items = {"description": doc, "type": "array", "items": {"$ref": prefix + schema_name(kind)}}
    metadata = _ref(version, prefix, "ListMeta", _common_field_descriptions()["list"])
    list_schema: Object = {
        "description": f"{list_kind(kind)} is a list of {kind['kind']}",
        "type": "object",
        "required": ["items"],
        "properties": _common_properties(version, prefix) | {"items": items, "metadata": metadata},
    }
    return {
        schema_name(kind): one | extensions(kind["kind"]),
        list_schema_name(kind): list_schema | extensions(list_kind(kind)),
    }


def _is_hidden(selectable: Mapping[str, Any]) -> bool:
    return bool(selectable.get("hidden")) or str(selectable["field"]).startswith("metadata.")


def _convert_schema(version: int, schema: Object) -> Object:
    """Convert a schema and its subschemas to the published form."""
    out = {key: value for key, value in schema.items() if key not in _OMITTED_KEYS}
    if out.get("items") == []:
        del out["items"]
    if schema.get("x-kubernetes-int-or-string") and version == 3:
        first = (schema.get("allOf") or [{}])[0]
        if "anyOf" not in schema and first.get("anyOf") != _INT_OR_STRING:
            out["anyOf"] = _INT_OR_STRING
        elif _INT_OR_STRING not in (schema.get("anyOf"), first.get("anyOf")):
            out["allOf"] = [{"anyOf": _INT_OR_STRING}, *schema.get("allOf", [])]
    if version == 2:
        _simplify_for_v2(out)
    if "properties" in out:
        out["properties"] = {key: _convert_schema(version, inner) for key, inner in out["properties"].items()}
    for key in ("items", "additionalProperties"):
        if isinstance(out.get(key), dict):
            out[key] = _convert_schema(version, out[key])
    return out


def _simplify_for_v2(schema: Object) -> None:
    for key in (*_COMBINATORS, "default"):
        schema.pop(key, None)
    required = schema.get("required", [])
    if schema.pop("nullable", False):
        for key in ("type", "items", "properties"):
            schema.pop(key, None)
    if schema.get(_PRESERVE):
        schema.pop("items", None)
        schema.pop("properties", None)
        if schema.get("type") == "object":
            del schema["type"]
    if schema.get("type") == "array" and "items" not in schema:
        del schema["type"]
    additional = schema.get("additionalProperties")
    if isinstance(additional, dict) and additional.get("nullable"):
        required = []
    required = [key for key in required if not schema.get("properties", {}).get(key, {}).get("nullable")]
    if required:
        schema["required"] = required
    else:
        schema.pop("required", None)


def _add_embedded_metadata(version: int, prefix: str, schema: Object) -> None:
    """Add type and metadata to the schemas of embedded objects."""
    inner = [*schema.get("properties", {}).values(), schema.get("items"), schema.get("additionalProperties")]
    for each in inner:
        if isinstance(each, dict):
            _add_embedded_metadata(version, prefix, each)
    if schema.get(_EMBEDDED) and not (version == 2 and schema.get(_PRESERVE)):
        schema["properties"] = schema.get("properties", {}) | _common_properties(version, prefix)
        required = schema.get("required", [])
        schema["required"] = [*required, *(key for key in ("kind", "apiVersion") if key not in required)]
