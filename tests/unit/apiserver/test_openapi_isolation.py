"""Goal: one odd CRD or aggregated API costs only itself in OpenAPI. Method: the documents of an odd part beside a good
one; the odd values pass the validation of CRDs, or make kubectl reject a whole document."""

import json
from functools import reduce
from typing import Any

import pytest
import yaml
from knarr.apiserver.aggregation.documents import download
from knarr.apiserver.crds import custom_kinds
from knarr.apiserver.openapi import gnostic
from knarr.apiserver.openapi.documents import Documents
from knarr.kits.objects import Object

from tests.unit.apiserver.test_custom import definition, settled
from tests.unit.apiserver.test_openapi import TYPED, fields, one

TEXT = {"type": "string"}
GVK = "x-kubernetes-group-version-kind"
BOAT = custom_kinds.kinds_from_crd(settled(definition(), []))[0].document()
RAFT = BOAT | {"kind": "Raft", "listKind": "RaftList", "plural": "rafts"}
BUILT_IN = Documents(TYPED)
DEEP = reduce(lambda inner, _: {"type": "array", "items": inner}, range(400), TEXT)


def definitions(documents: Documents) -> Object:
    """Those of v2, which both of its forms must have exactly once."""
    found = json.loads(documents.v2)["definitions"]
    parts = [part for number, part in fields(documents.v2_protobuf) if number == 9]
    assert sorted(one(each, 1).decode() for part in parts for _, each in fields(part)) == sorted(found)
    return found


@pytest.mark.parametrize(
    ("odd", "is_published"),
    [
        (TEXT | {"maxLength": -1, "minLength": -(2**63)}, True),
        (TEXT | {"$ref": "", "items": [], "definitions": {}}, True),
        (TEXT | {"enum": [None, [1], "\x7f"], "example": [[10**40]]}, True),
        (TEXT | {"maxLength": 2**63}, False),
        (TEXT | {"maximum": 10**400}, False),
        (TEXT | {"example": float("inf")}, False),
        (TEXT | {"title": "\ud800"}, False),
        (DEEP, False),
    ],
)
def test_an_odd_schema_costs_at_most_its_own_fields(odd: Object, is_published: bool) -> None:
    def schema_of(kind: Any) -> Object:
        return {"type": "object", "properties": {"field": odd if kind is RAFT else TEXT}}

    documents = Documents([*TYPED, BOAT, RAFT], schema_of=schema_of, before=BUILT_IN)
    v2 = definitions(documents)
    v3 = json.loads(documents.v3("apis/sea.example/v1") or b"")["components"]["schemas"]
    assert "apis/sea.example/v1" in json.loads(documents.index)["paths"]
    assert [each["example.sea.v1.Boat"]["properties"]["field"] for each in (v2, v3)] == [TEXT, TEXT]
    assert ("properties" in v2["example.sea.v1.Raft"]) == is_published


def test_protobuf_keeps_negative_numbers_and_characters_that_yaml_forbids() -> None:
    example = "\x7f\x85\u2028\ufffe\N{SAILBOAT}\U0001f6f6"
    message = gnostic.encode_message("Schema", {"maxLength": -1, "example": example})
    assert one(message, 11) == 2**64 - 1
    assert yaml.safe_load(one(one(message, 30), 2)) == example


def test_a_custom_kind_does_not_replace_a_built_in_schema() -> None:
    twin = BOAT | {"group": "core.api.k8s.io", "kind": "Pod"}
    found = definitions(Documents([*TYPED, twin], before=BUILT_IN))
    assert found["io.k8s.api.core.v1.Pod"][GVK][0]["group"] == ""
    assert found["custom_io.k8s.api.core.v1.Pod"][GVK][0]["group"] == twin["group"]


def with_aggregated_api(thing: Object) -> Object:
    """The definitions after a server has published this schema. Its shared parameters double with each reference."""
    responses = {"200": {"description": "OK", "schema": {"$ref": "#/definitions/Thing"}}}
    shared = {str(n): {"x-both": [{"$ref": f"#/parameters/{n + 1}"}] * 2, "x-pad": "x" * 50_000} for n in range(40)}
    swagger = {
        "paths": {"/apis/a.example/v1/things": {"get": {"responses": responses}}},
        "definitions": {"Thing": thing},
        "parameters": shared | {"40": {}},
    }

    def fetch(path: str, accept: str) -> tuple[int, str, bytes]:
        return 200, "application/json", json.dumps(swagger if path == "/openapi/v2" else {}).encode()

    remote = {("a.example", "v1"): download(fetch, ("a.example", "v1"), None).openapi}
    return definitions(Documents(TYPED, before=BUILT_IN, remote=remote))


@pytest.mark.parametrize(
    "odd",
    [
        {"type": "array"},
        {"type": "null"},
        {"type": ["string", "integer"]},
        {"properties": {"self": {"$ref": "#/definitions/Thing", "type": "object"}}},
        {"maximum": 10**400},
        {"maxItems": 2**64},
        {"readOnly": "yes"},
        {"description": ["one", "two"]},
        {"default": {"k" * 2000: 1}},
        {"x-shared": {"$ref": "#/parameters/0"}},
        DEEP,
    ],
)
def test_an_aggregated_api_that_clients_could_not_read_is_left_out(odd: Object) -> None:
    assert with_aggregated_api(odd).keys() == definitions(BUILT_IN).keys()


def test_an_aggregated_api_describes_only_kinds_of_its_own_group() -> None:
    own, pod = ({"group": group, "version": "v1", "kind": "Pod"} for group in ("a.example", ""))
    assert with_aggregated_api({"maxLength": -1, GVK: [pod, own]})["Thing"] == {"maxLength": -1, GVK: [own]}
