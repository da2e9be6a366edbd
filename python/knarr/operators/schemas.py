"""Compares resources and field paths with the types of the built-in kinds, or with a custom kind's OpenAPI schema."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, lru_cache
from typing import Any, Final

from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS
from knarr.controllers.runtime.declare import Controller, Watch, watched_paths
from knarr.controllers.runtime.wakes import Every, NamedByField, ReferencedBy, SelectedBy
from knarr.conventions.type_tables import load_type_table
from knarr.operators.arguments import DNS_NAME, SELECTOR_KEYS, UsageError, check_name, check_type

_STEP: Final = re.compile(r"\['(?P<quoted>.*?)'\]|\[(?P<filter>[^\]]*)\]|(?P<name>[^.\[]+)")
_VERSION: Final = re.compile(r"v\d+((alpha|beta)\d+)?")
_SCALARS: Final = {"bool": "boolean", "int32": "integer", "int64": "integer", "double": "number"} | dict.fromkeys(
    ("string", "bytes", "Time", "MicroTime", "Quantity", "IntOrString"), "string"
)


@dataclass(slots=True, eq=False)
class Shape:
    """The type of a value."""

    type: str  # One of OpenAPI's types, or "map", or "any".
    fields: dict[str, Shape] = field(default_factory=dict)
    items: Shape | None = None  # The shape of the items of an array or map.

    def member(self, name: str) -> Shape:
        """The shape of a member. Raises UsageError if there is no such member."""
        if name in self.fields:
            return self.fields[name]
        if self.type in ("any", "map"):
            return self.items or Shape("any")
        hints = {
            "array": " in a list; choose an item with [member=value]",
            "string": " in a string; write a key with dots as ['a.b/c']",
        }
        raise UsageError(f"no field {name!r}{hints.get(self.type) or did_you_mean(name, self.fields)}")

    def at(self, path: str) -> Shape:
        """The shape at a row's path. Raises UsageError."""
        shape = self
        for step in _STEP.finditer(path):
            if step["filter"] is None:
                shape = shape.member(step["name"] or step["quoted"])
                continue
            if shape.type == "array" and shape.items:
                shape = shape.items
            if step["filter"] != "max":
                member, _, value = step["filter"].partition("=")
                shape.member(member)
                if value.startswith(("=", "'", '"')):
                    raise UsageError("write a filter as [member=value], without quotes")
        return shape

    def check(self, value: Any, where: str) -> None:
        """Raise UsageError if a value has an unknown field."""
        if isinstance(value, list) and self.items:
            for item in value:
                self.items.check(item, where)
        elif isinstance(value, Mapping):
            for name, item in value.items():
                try:
                    member = self.member(name)
                except UsageError as error:
                    raise UsageError(f"{where}: {error}") from None
                member.check(item, f"{where}.{name}")


@cache
def _built_in_shapes() -> dict[Resource, Shape]:
    table = load_type_table("types")
    structs = [Shape("object") for _ in table["types"]]

    @cache
    def parse(text: str) -> Shape:
        if text.startswith(("[]", "{}")):
            return Shape("array" if text[0] == "[" else "map", items=parse(text[2:]))
        return structs[int(text[1:])] if text[0] == "#" else Shape(_SCALARS.get(text, "any"))

    by_kind: dict[tuple[str, ...], Shape] = {}
    for struct, entry in zip(structs, table["types"], strict=True):
        struct.fields = {each["n"]: parse(each["s"]) for each in entry["f"]}
        by_kind |= {tuple(kind): struct for kind in entry.get("k", ())}
    shapes = {}
    for entry in table["resources"]:
        (group, version), kind = entry["group_version"], entry["kind"]
        if "/" not in entry["name"] and (shape := by_kind.get((group, version, kind))):
            shapes[Resource(group, version, entry["name"], kind, entry["namespaced"])] = shape
    return shapes


def is_built_in(resource: Resource) -> bool:
    return resource in _built_in_shapes()


def shape_of(resource: Resource, schema: Object | None = None) -> Shape:
    """The shape of a resource's objects. Without its schema, only the metadata of a custom kind is known."""
    shapes = _built_in_shapes()
    if resource in shapes:
        return shapes[resource]
    shape = _from_openapi(schema or {})
    shape.fields |= {name: shapes[CONFIG_MAPS].fields[name] for name in ("apiVersion", "kind", "metadata")}
    return shape


def _from_openapi(schema: Object) -> Shape:
    fields = {name: _from_openapi(each) for name, each in schema.get("properties", {}).items()}
    kind, values = schema.get("type", "any"), schema.get("additionalProperties")
    if isinstance(values, dict):
        return Shape("map", items=_from_openapi(values))
    if values or schema.get("x-kubernetes-preserve-unknown-fields") or schema.get("x-kubernetes-embedded-resource"):
        return Shape("any")
    return Shape(kind, fields, _from_openapi(schema.get("items", {})) if kind == "array" else None)


def check_resource(name: str, resource: Resource) -> None:
    check_type(name, resource, Resource)
    _check_resource_names(resource)


@lru_cache(maxsize=1024)
def _check_resource_names(resource: Resource) -> None:
    if is_built_in(resource) or "*" in (resource.group, resource.plural):
        return
    check_type("Resource.kind", resource.kind, str)
    check_type("Resource.namespaced", resource.namespaced, bool)
    if resource.group != "":
        check_name("Resource.group", resource.group, DNS_NAME)
    check_name("Resource.version", resource.version)
    check_name("Resource.plural", resource.plural.partition("/")[0])
    if _VERSION.fullmatch(resource.group):
        raise UsageError(f"{resource}: the group comes before the version")
    if "/" in resource.plural:
        return
    similar = [each for each in _built_in_shapes() if resembles(resource, each)]
    # Accept an unknown version, because other servers may have it. A group with a dot may be a custom group, so its
    # resources are not compared with the built-in kinds of other groups.
    same_group = [each for each in similar if each.group == resource.group]
    meant = [each for each in same_group if each.version == resource.version]
    if not same_group and "." not in resource.group:
        meant = similar
    if meant:
        raise UsageError(f"there is no {resource}; did you mean {meant[0]}?")


def resembles(one: Resource, other: Resource) -> bool:
    return one.plural == other.plural or one.kind == other.kind


def path_problems(controller: Controller, watch: Watch, schema: Object | None = None) -> Iterator[str]:
    """Describe each path of a watch that can never have the value that the controller expects."""
    root = shape_of(watch.resource, schema)
    triggers = [wakes for each in controller.watches for wakes in each.wakes if getattr(wakes, "row", 0) is watch.row]
    strings = {*watch.indexes, *(wakes.path for wakes in watch.wakes if isinstance(wakes, NamedByField))}
    strings |= {wakes.with_field[0] for wakes in triggers if isinstance(wakes, Every) and wakes.with_field}
    strings |= {wakes.path for wakes in triggers if isinstance(wakes, ReferencedBy)}
    is_plain = {wakes.path: bool(wakes.plain) for wakes in triggers if isinstance(wakes, SelectedBy)}
    for path in dict.fromkeys(watched_paths(controller, watch)):
        where = f"the path {path!r} of {watch.resource.kind}"
        try:
            shape = root.at(path)
        except UsageError as error:
            yield f"{where}: {error}"
            continue
        if path in strings and shape.type not in ("string", "any"):
            yield f"{where} must be a string to be looked up, but its type is {shape.type}"
        has_labels = shape.fields.keys().isdisjoint(SELECTOR_KEYS)  # A CRD may list the allowed labels as fields.
        if path in is_plain and shape.type in ("map", "object") and is_plain[path] != has_labels:
            yield f"{where} needs SelectedBy(..., plain={has_labels})"
