"""A shape for each list and map of the built-in kinds, generated from the server's OpenAPI documents.

Most of the objects are invalid. Validation reports all errors of an object, so it still runs over the whole list.
"""

import json
from collections.abc import Iterator
from functools import partial

from bench.limits.api import Object, Request, Session, encode
from bench.limits.shapes import NAMESPACE, Shape

# The way from an object to a value in it: names of fields, and 0 for the only item of a list.
Place = tuple[str | int, ...]


def generated(session: Session) -> dict[str, Shape]:
    """Each type counts once, in the first kind that has it. Its lists and maps grow together, with the same names."""
    shapes: dict[str, Shape] = {}
    seen: set[str] = set()
    for group, found in sorted(json.loads(session.require(Request("GET", "/openapi/v3")))["paths"].items()):
        document = json.loads(session.require(Request("GET", found["serverRelativeURL"])))
        for path, methods in document["paths"].items():
            path = path.replace("{namespace}", NAMESPACE)
            # Admission would reject most pods before they are validated. A PodTemplate has the same types.
            if "post" not in methods or "{" in path or path.endswith("/pods") or "bench.example" in group:
                continue
            schemas = document["components"]["schemas"]
            body = next(iter(methods["post"]["requestBody"]["content"].values()))["schema"]
            for name, place in types(schemas, body, (), seen):
                for variant, distinct in (("different", True), ("equal", False)):
                    label = f"{name.removeprefix('io.k8s.')} with {variant} items"
                    shapes[label] = partial(request, schemas, path, name, place, distinct)
    return shapes


def type_name(schema: Object) -> str:
    return str(schema.get("allOf", [schema])[0].get("$ref", "")).rpartition("/")[2]


def is_collection(schema: Object) -> bool:
    return "items" in schema or "additionalProperties" in schema


def types(schemas: Object, schema: Object, place: Place, seen: set[str]) -> Iterator[tuple[str, Place]]:
    """The types with lists or maps at and below a schema."""
    if "items" in schema:
        yield from types(schemas, schema["items"], (*place, 0), seen)
    name = type_name(schema)
    if name and name not in seen:
        seen.add(name)
        fields = schemas[name].get("properties", {})
        if any(map(is_collection, fields.values())):
            yield name, place
        for field, inner in fields.items():
            yield from types(schemas, inner, (*place, field), seen)


def sample(schemas: Object, schema: Object, number: int) -> object:
    """A small value. Of an object, only the required fields and the name are set."""
    name = type_name(schema)
    schema = schemas[name] if name else schema
    if name.endswith(("Quantity", "IntOrString")) or schema.get("type") in ("integer", "number"):
        return number + 1
    if schema.get("format") in ("date-time", "byte"):
        return None
    if "properties" in schema:
        fields = schema["properties"].keys() & {"name", *schema.get("required", ())}
        return {field: sample(schemas, schema["properties"][field], number) for field in sorted(fields)}
    return {"string": f"a{number}", "boolean": True, "array": []}.get(schema.get("type", ""), {})


def request(schemas: Object, path: str, kind: str, place: Place, distinct: bool, name: str, n: int) -> list[Request]:
    grown = {field: schema for field, schema in schemas[kind]["properties"].items() if is_collection(schema)}
    numbers = [number * distinct for number in range(n // max(1, len(grown) // 3))]
    fields: Object = {}
    for field, schema in grown.items():
        items = [sample(schemas, schema.get("items") or schema["additionalProperties"], number) for number in numbers]
        fields[field] = items if "items" in schema else {f"a{at}": item for at, item in enumerate(items)}
    value: object = fields
    for step in reversed(place):
        value = [value] if step == 0 else {step: value}
    assert isinstance(value, dict)
    value.setdefault("metadata", {})["name"] = name
    return [Request("POST", path, encode(value)).dry_run()]
