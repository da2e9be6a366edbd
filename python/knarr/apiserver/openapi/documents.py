"""OpenAPI v2 and v3, as pure functions of the declared kinds and the committed type tables.

kubectl needs them for explain, for client-side apply (merge keys), and to see which parameters the server supports.
Other clients generate code from them. The tables are loaded when a document is first requested, and released after
it has been built; only the bytes stay in memory. The format is that of kube-apiserver (kube-openapi), and a
test compares the schemas with it.
"""

import hashlib
import json
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from knarr.apiserver.discovery import GroupVersion, Kind, group_version, subresource_gvk
from knarr.apiserver.openapi import checks, custom_schemas, gnostic
from knarr.apiserver.openapi import paths as openapi_paths
from knarr.apiserver.openapi.custom_schemas import META
from knarr.conventions.type_tables import load_type_table
from knarr.kits.api_level import API_LEVEL
from knarr.kits.objects import Object

log = logging.getLogger("knarr.apiserver")


SECURITY = {
    "BearerToken": {
        "type": "apiKey",
        "description": "Bearer Token authentication",
        "name": "authorization",
        "in": "header",
    }
}

# The types whose JSON form is a single value. The type tables refer to them by shape, and have no entry for them.
# Their v3 forms are in `scalar_schema`.
SCALARS: dict[str, tuple[str, Object]] = {
    "Time": (
        META + "Time",
        {
            "description": "Time is a wrapper around time.Time which supports correct marshaling to YAML and JSON.  "
            "Wrappers are provided for many of the factory methods that the time package offers.",
            "type": "string",
            "format": "date-time",
        },
    ),
    "MicroTime": (
        META + "MicroTime",
        {
            "description": "MicroTime is version of Time with microsecond level precision.",
            "type": "string",
            "format": "date-time",
        },
    ),
    "Quantity": (
        "io.k8s.apimachinery.pkg.api.resource.Quantity",
        {
            "description": "Quantity is a fixed-point representation of a number: a decimal number with an optional "
            "suffix, binary (Ki, Mi, Gi, Ti, Pi, Ei), decimal (n, u, m, k, M, G, T, P, E) or an exponent (e3). It "
            "has at most 3 decimal places and is at most 2^63-1.",
            "type": "string",
        },
    ),
    "IntOrString": (
        "io.k8s.apimachinery.pkg.util.intstr.IntOrString",
        {
            "description": "IntOrString is a type that can hold an int32 or a string.  When used in JSON or YAML "
            "marshalling and unmarshalling, it produces or consumes the inner type.  This allows you to have, for "
            "example, a JSON field that can accept a name or number.",
            "type": "string",
            "format": "int-or-string",
        },
    ),
    "Fields": (
        META + "FieldsV1",
        {
            "description": "FieldsV1 stores a set of fields in a data structure like a Trie, in JSON format.",
            "type": "object",
        },
    ),
    "Raw": (
        "io.k8s.apimachinery.pkg.runtime.RawExtension",
        {"description": "RawExtension holds any object.", "type": "object"},
    ),
    "Any": (
        "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON",
        {"description": "JSON represents any valid JSON value."},
    ),
    **{
        shape: (
            f"io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps{suffix}",
            {"description": f"A JSONSchemaProps, or {other}."},
        )
        for shape, suffix, other in (
            ("OrBool", "OrBool", "a boolean"),
            ("OrList", "OrArray", "a list of them"),
            ("OrStrings", "OrStringArray", "a list of strings"),
        )
    },
}

PRIMITIVES: dict[str, Object] = {
    "string": {"type": "string"},
    "bool": {"type": "boolean"},
    "int32": {"type": "integer", "format": "int32"},
    "int64": {"type": "integer", "format": "int64"},
    "double": {"type": "number", "format": "double"},
    "bytes": {"type": "string", "format": "byte"},
}
ZERO_VALUES: dict[str, Any] = {"string": "", "bool": False, "int32": 0, "int64": 0, "double": 0.0}


@dataclass(frozen=True, slots=True)
class OpenApi:
    """The documents of one aggregated group version."""

    v3_url: str = ""  # The URL of the v3 document, which includes its hash.
    v3: bytes | None = None
    v2: bytes | None = None  # The paths and definitions, in JSON.


class SchemaBuilder:
    """Builds the schemas of types, for OpenAPI `version` 2 or 3. The types of `kinds` are tagged with their GVK."""

    def __init__(
        self, version: int, kinds: Iterable[Kind], types: Sequence[Object], descriptions: Mapping[str, Object]
    ) -> None:
        self.version = version
        self.types = types
        self.descriptions = descriptions
        self.by_name: dict[str, Object] = {t["n"]: t for t in types}
        self.prefix = "#/definitions/" if version == 2 else "#/components/schemas/"
        self.gvks: dict[str, list[Object]] = {}
        for kind in kinds:
            for suffix in ("", "List"):
                gvk = {"group": kind["group"], "kind": kind["kind"] + suffix, "version": kind["version"]}
                known = self.gvks.setdefault(kind["type"] + suffix, [])
                if gvk not in known:
                    known.append(gvk)
            for sub in kind.get("subresources") or ():
                if (gvk := subresource_gvk(kind, sub))["version"]:
                    self.gvks[openapi_paths.body_type(kind, sub)] = [gvk]
        for name in ("APIResourceList", "DeleteOptions", "Status", "WatchEvent"):
            self.gvks.setdefault(META + name, [{"group": "", "kind": name, "version": "v1"}])

    def reachable_types(self, names: Iterable[str]) -> list[str]:
        """These types and all types that they contain, by name."""
        found: set[str] = set()
        waiting = [n for n in names if n in self.by_name]
        while waiting:
            name = waiting.pop()
            if name in found:
                continue
            found.add(name)
            for field in self.by_name.get(name, {}).get("f", ()):
                base, _, index = field["s"].replace("[]", "").replace("{}", "").partition("#")
                if index:
                    waiting.append(self.types[int(index)]["n"])
                if base in SCALARS:
                    found.add(SCALARS[base][0])
        return sorted(found)

    def schemas(self, names: Iterable[str]) -> Object:
        scalars = dict(SCALARS.values())
        return {
            n: self.scalar_schema(n, scalars[n]) if n in scalars else self.type_schema(n)
            for n in self.reachable_types(names)
        }

    def scalar_schema(self, name: str, schema: Object) -> Object:
        # v3 can express that a value has one of two types.
        alternatives = {"IntOrString": ("integer", "string"), "Quantity": ("string", "number")}.get(
            name.rsplit(".", 1)[1]
        )
        if self.version == 3 and alternatives:
            kept = {k: v for k, v in schema.items() if k != "type"}
            return kept | {"oneOf": [{"type": t} for t in alternatives]}
        return schema

    def type_schema(self, name: str) -> Object:
        of = self.by_name[name]
        docs = self.descriptions.get(name, {})
        out: Object = {}
        if docs.get("d"):
            out["description"] = docs["d"]
        out["type"] = "object"
        required = [f["n"] for f in of.get("f", ()) if f.get("r")]
        if required:
            out["required"] = required
        fields = sorted(of.get("f", ()), key=lambda f: str(f["n"]))
        if fields:
            out["properties"] = {f["n"]: self.field(f, docs.get("f", {}).get(f["n"], {})) for f in fields}
        if name in self.gvks:
            out["x-kubernetes-group-version-kind"] = self.gvks[name]
        if of.get("a"):
            out["x-kubernetes-map-type"] = "atomic"
        return out

    def field(self, field: Object, docs: Object) -> Object:
        shape = field["s"]
        out: Object = {}
        if docs.get("d"):
            out["description"] = docs["d"]
        out |= self.shape(shape, bool(out))
        if self.version == 3:
            # Only v3 has defaults. Use the declared default, or else the zero value if Go always writes the field.
            if "default" in docs:
                out["default"] = docs["default"]
            elif shape.startswith("#") and not field.get("x"):
                out["default"] = {}
            elif field.get("z") and not field.get("x") and shape in ZERO_VALUES:
                out["default"] = ZERO_VALUES[shape]
        if docs.get("enum"):
            (out["items"] if shape.startswith("[]") else out)["enum"] = docs["enum"]
        if field.get("k"):
            out["x-kubernetes-list-map-keys"] = field["k"]
        if field.get("l"):
            out["x-kubernetes-list-type"] = field["l"]
        if field.get("a") and not shape.startswith("#"):
            out["x-kubernetes-map-type"] = "atomic"
        if field.get("pk"):
            out["x-kubernetes-patch-merge-key"] = field["pk"]
        if field.get("ps"):
            out["x-kubernetes-patch-strategy"] = field["ps"]
        return out

    def shape(self, shape: str, described: bool = False) -> Object:
        if shape.startswith("[]"):
            return {"type": "array", "items": self.shape(shape[2:])}
        if shape.startswith("{}"):
            return {"type": "object", "additionalProperties": self.shape(shape[2:])}
        if shape in PRIMITIVES:
            return dict(PRIMITIVES[shape])
        base, _, index = shape.partition("#")
        name = SCALARS[base][0] if base in SCALARS else self.types[int(index)]["n"]
        ref = {"$ref": self.prefix + name}
        # In v3, a $ref must be the only key.
        return {"allOf": [ref]} if self.version == 3 and described else ref


#: The types that the operations of custom kinds use.
COMMON_TYPES = frozenset(
    {META + name for name in ("DeleteOptions", "ListMeta", "ObjectMeta", "Patch", "Status", "WatchEvent")}
    | {"io.k8s.api.autoscaling.v1.Scale"}
)


def root_types(kinds: Iterable[Kind]) -> Iterator[str]:
    """The types that the operations of these kinds use."""
    yield from (META + name for name in ("APIResourceList", "DeleteOptions", "Patch", "Status", "WatchEvent"))
    for kind in kinds:
        yield kind["type"]
        yield kind["type"] + "List"
        for sub in kind.get("subresources") or ():
            yield openapi_paths.body_type(kind, sub)


@dataclass
class BuiltInDocuments:
    """The documents of the built-in kinds. Each is built when it is first requested."""

    kinds: Sequence[Kind]
    info: Object

    def _load_schemas(self, version: int) -> SchemaBuilder:
        return SchemaBuilder(version, self.kinds, load_type_table("types")["types"], load_type_table("descriptions"))

    @cached_property
    def v3(self) -> dict[str, bytes]:
        built = self._load_schemas(3)
        out = {}
        for path, kinds in group_versions(self.kinds).items():
            document = {
                "openapi": "3.0.0",
                "info": self.info,
                "paths": openapi_paths.paths(3, kinds, built.by_name),
                "components": {"schemas": built.schemas(root_types(kinds)), "securitySchemes": SECURITY},
            }
            out[path] = encode(document)
        return out

    @cached_property
    def common_schemas(self) -> Object:
        """The v3 schemas that the operations of custom kinds need."""
        return self._load_schemas(3).schemas(COMMON_TYPES)

    def swagger(self) -> Object:
        built = self._load_schemas(2)
        return {
            "paths": openapi_paths.paths(2, self.kinds, built.by_name),
            "definitions": built.schemas(root_types(self.kinds)),
        }

    @cached_property
    def v2(self) -> tuple[bytes, bytes]:
        return _encode_fragments(self.swagger())

    @cached_property
    def v2_protobuf(self) -> bytes:
        head = {"swagger": "2.0", "info": self.info, "securityDefinitions": SECURITY}
        return gnostic.encode(head | self.swagger() | {"security": [{"BearerToken": []}]})


class _SwaggerPart(NamedTuple):
    fragments: tuple[bytes, bytes]
    protobuf: bytes


def _swagger_part(part: Object) -> _SwaggerPart:
    names = part["definitions"].keys() | COMMON_TYPES
    for schema in part["definitions"].values():
        checks.check_v2_schema(schema, names)
    return _SwaggerPart(_encode_fragments(part), gnostic.encode(part))


def _v3_part(part: Object) -> Object:
    encode(part)  # Encoding raises if the part has no JSON form.
    return part


class CustomDocuments:
    """The documents of one group version's custom kinds. `schema_of` reads a kind's schema."""

    def __init__(self, kinds: Sequence[Kind], schema_of: Callable[[Kind], Object]) -> None:
        self.kinds = kinds
        self._schema_of = schema_of

    @cached_property
    def v2(self) -> list[_SwaggerPart]:
        return [self._publish(2, kind, _swagger_part) for kind in self.kinds]

    def build_v3(self) -> list[Object]:
        return [self._publish(3, kind, _v3_part) for kind in self.kinds]

    def _publish[T](self, version: int, kind: Kind, finish: Callable[[Object], T]) -> T:
        """Build one kind's part of a document. If the kind's schema cannot be published, describe the kind as an
        object with arbitrary fields."""
        try:
            schema = self._schema_of(kind)
            checks.check_depth(schema)
            return finish(_custom_part(version, kind, schema))
        except checks.MALFORMED as error:
            about = {"kind": custom_schemas.schema_name(kind), "error": repr(error)}
            log.warning("a schema is left out of OpenAPI", extra=about)
            return finish(_custom_part(version, kind, {}))


def _custom_part(version: int, kind: Kind, schema: Object) -> Object:
    """The paths and schemas of a custom kind."""
    built = custom_schemas.schemas(version, kind, schema)
    named = {**kind, "type": custom_schemas.schema_name(kind)}
    known = dict.fromkeys(built.keys() | COMMON_TYPES)
    return {"paths": openapi_paths.paths(version, [named], known), "definitions": built}


def group_versions(kinds: Iterable[Kind]) -> dict[str, list[Kind]]:
    """Group kinds by their path, `api/v1` or `apis/GROUP/VERSION`."""
    out: dict[str, list[Kind]] = {}
    for kind in kinds:
        path = f"apis/{group_version(kind['group'], kind['version'])}" if kind["group"] else f"api/{kind['version']}"
        out.setdefault(path, []).append(kind)
    return dict(sorted(out.items()))


def _are_identical(kinds: Sequence[Kind], others: Sequence[Kind]) -> bool:
    return len(kinds) == len(others) and all(one is other for one, other in zip(kinds, others, strict=True))


class Documents:
    """All OpenAPI documents for one set of kinds. Each part is built on first use, or reused from `before` if
    the part is unchanged. `remote` has the documents of aggregated APIs."""

    def __init__(
        self,
        kinds: Sequence[Kind],
        version: str = API_LEVEL,
        schema_of: Callable[[Kind], Object] | None = None,
        before: Documents | None = None,
        remote: Mapping[GroupVersion, OpenApi] | None = None,
    ) -> None:
        self.remote = {"apis/{}/{}".format(*version): each for version, each in sorted((remote or {}).items())}
        self.info = {"title": "Kubernetes", "version": version}
        own = [kind for kind in kinds if kind.get("type") and "custom" not in kind]
        reused = before is not None and _are_identical(before.built_in.kinds, own)
        self.built_in: BuiltInDocuments = (
            before.built_in if before is not None and reused else BuiltInDocuments(own, self.info)
        )
        self.custom: dict[str, CustomDocuments] = {}
        self._v3: dict[str, bytes] = {} if before is None or not reused else dict(before._v3)
        for path, some in group_versions(kind for kind in kinds if "custom" in kind).items():
            known = before.custom.get(path) if before is not None else None
            if known is None or not _are_identical(known.kinds, some):
                known = CustomDocuments(some, schema_of or (lambda kind: {}))
                self._v3.pop(path, None)
            self.custom[path] = known
        self._v3 = {path: body for path, body in self._v3.items() if path in self.custom}

    def v3(self, path: str) -> bytes | None:
        """The document of one group version; None if it does not exist."""
        if path in self.remote:
            return self.remote[path].v3
        if path not in self.custom:
            return self.built_in.v3.get(path)
        if path not in self._v3:
            own = self.built_in.v3.get(path)
            document: Object = (
                json.loads(own) if own else {"openapi": "3.0.0", "info": self.info, "paths": {}, "components": {}}
            )
            components = document["components"]
            components["schemas"] = components.get("schemas", {}) | self.built_in.common_schemas
            components["securitySchemes"] = SECURITY
            for part in self.custom[path].build_v3():
                components["schemas"] |= part["definitions"]
                document["paths"] |= part["paths"]
            self._v3[path] = encode(document)
        return self._v3[path]

    def hash(self, path: str) -> str:
        return hashlib.sha512(self.v3(path) or b"").hexdigest().upper()

    @cached_property
    def index(self) -> bytes:
        """`/openapi/v3`: the URLs of all group versions, with the hash of their contents."""
        paths = sorted(
            self.built_in.v3.keys() | self.custom.keys() | {path for path, each in self.remote.items() if each.v3}
        )
        urls = {path: {"serverRelativeURL": f"/openapi/v3/{path}?hash={self.hash(path)}"} for path in paths}
        return encode({"paths": urls})

    @cached_property
    def v2(self) -> bytes:
        parts = [*self._local_fragments(), _encode_fragments(self._remote_v2)]
        paths, definitions = (b",".join(part for part in some if part) for some in zip(*parts, strict=True))
        head, tail = encode({"swagger": "2.0", "info": self.info}), {"securityDefinitions": SECURITY}
        end = encode(tail | {"security": [{"BearerToken": []}]})
        return b'%s,"paths":{%s},"definitions":{%s},%s' % (head[:-1], paths, definitions, end[1:])

    @cached_property
    def v2_protobuf(self) -> bytes:
        # Concatenating two protobuf messages merges them.
        remote = [gnostic.encode(self._remote_v2)] if self.remote else []
        return b"".join([self.built_in.v2_protobuf, *(each.protobuf for each in self._custom_v2()), *remote])

    def _custom_v2(self) -> list[_SwaggerPart]:
        return [part for each in self.custom.values() for part in each.v2]

    def _local_fragments(self) -> list[tuple[bytes, bytes]]:
        return [self.built_in.v2, *(each.fragments for each in self._custom_v2())]

    @cached_property
    def _remote_v2(self) -> Object:
        """The paths and definitions of aggregated APIs.

        If definitions have the same name, a local definition wins. Among aggregated APIs, the first one wins.
        """
        merged: Object = {"paths": {}, "definitions": {}}
        parts = [json.loads(each.v2) for each in self.remote.values() if each.v2]
        local = self._local_fragments() if parts else []
        taken = {name for _, definitions in local for name in json.loads(b"{%s}" % definitions)}
        for part in parts:
            merged["paths"] |= part["paths"]
            merged["definitions"] |= {name: each for name, each in part["definitions"].items() if name not in taken}
            taken.update(part["definitions"])
        return merged


def encode(document: Object) -> bytes:
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode()


def _encode_fragments(part: Object) -> tuple[bytes, bytes]:
    """The paths and the definitions in JSON, without their braces, so that several parts can be joined."""
    return encode(part["paths"])[1:-1], encode(part["definitions"])[1:-1]
