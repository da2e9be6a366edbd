"""Downloads the discovery and OpenAPI documents of an aggregated server.

They are validated before they are merged, because one malformed entry would make clients reject the whole merged
document. Source: kube-aggregator `pkg/apiserver/handler_discovery.go`, `pkg/controllers/{openapi,openapiv3}`.
"""

import json
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from knarr.apiserver import discovery
from knarr.apiserver.discovery import GroupVersion
from knarr.apiserver.http import JSON
from knarr.apiserver.openapi import checks, gnostic
from knarr.apiserver.openapi.documents import OpenApi
from knarr.kits.objects import Object

log = logging.getLogger("knarr.apiserver")

Fetch = Callable[[str, str], tuple[int, str, bytes]]  # (path, accept) -> (code, content type, body)

_AGGREGATED: Final = ",".join(discovery.AGGREGATED_MEDIA_TYPE.format(version=version) for version in ("v2", "v2beta1"))
_INLINED_BYTES_MAX: Final = 16 << 20  # Inlining references can make a small document huge.
_GVK: Final = "x-kubernetes-group-version-kind"


class DiscoveryError(Exception):
    """The server has no discovery for the group version."""


@dataclass(frozen=True, slots=True)
class RemoteDocuments:
    """The documents of an aggregated server. `resources` has the format of aggregated discovery."""

    resources: list[Object]
    openapi: OpenApi


def download(fetch: Fetch, version: GroupVersion, before: RemoteDocuments | None) -> RemoteDocuments:
    """Fetch discovery and OpenAPI. Broken OpenAPI is tolerated. Raises ConnectionError, DiscoveryError."""
    try:
        resources = [_parse_resource(each) for each in _fetch_resources(fetch, version)]
    except checks.MALFORMED as error:
        raise DiscoveryError(f"malformed discovery: {error!r}") from None
    known = before.openapi if before else OpenApi()
    try:
        return RemoteDocuments(resources, _fetch_openapi(fetch, version, known))
    except (ConnectionError, *checks.MALFORMED) as error:
        log.warning(
            "could not read the OpenAPI of an APIService", extra={"api": "/".join(version), "error": repr(error)}
        )
        return RemoteDocuments(resources, known)


def _fetch_resources(fetch: Fetch, version: GroupVersion) -> list[Object]:
    code, content_type, body = fetch("/apis", _AGGREGATED)
    if code == 200 and "as=APIGroupDiscoveryList" in content_type:
        groups = [each for each in json.loads(body)["items"] or () if each["metadata"].get("name") == version[0]]
        for each in (each for group in groups for each in group.get("versions") or ()):
            if each["version"] == version[1]:
                return list(each.get("resources") or ())
    path = "/apis/{}/{}".format(*version)
    code, _, body = fetch(path, JSON)
    if code != 200:
        raise DiscoveryError(f"{path} returned {code}")
    return convert_legacy_resources(json.loads(body).get("resources") or [])


def convert_legacy_resources(resources: list[Object]) -> list[Object]:
    """Convert the entries of an APIResourceList to the format of aggregated discovery. The list may have a subresource
    without its parent resource, as for the metrics of custom.metrics.k8s.io."""
    found: dict[str, Object] = {}
    for each in resources:
        name, _, subresource = each["name"].partition("/")
        scope = "Namespaced" if each.get("namespaced") else "Cluster"
        entry = found.setdefault(name, {"resource": name, "scope": scope, "subresources": []})
        common = {"responseKind": each, "verbs": each.get("verbs")}
        if subresource:
            entry["subresources"].append({"subresource": subresource} | common)
        else:
            names = {key: each.get(key) for key in ("shortNames", "categories")}
            entry |= common | names | {"scope": scope, "singularResource": each.get("singularName")}
    return list(found.values())


def _parse_resource(entry: Object) -> Object:
    """The known fields of an APIResourceDiscovery. Raises TypeError."""
    checked: Object = {key: _parse_string(entry.get(key)) for key in ("resource", "scope", "singularResource")}
    checked |= _parse_kind_and_verbs(entry)
    checked |= {key: _parse_strings(entry[key]) for key in ("shortNames", "categories") if entry.get(key)}
    subresources = entry.get("subresources") or ()
    subresources = [
        {"subresource": _parse_string(each["subresource"])} | _parse_kind_and_verbs(each) for each in subresources
    ]
    return checked | ({"subresources": subresources} if subresources else {})


def _parse_kind_and_verbs(entry: Object) -> Object:
    kind = entry.get("responseKind") or {}
    return {
        "responseKind": {key: _parse_string(kind.get(key)) for key in ("group", "version", "kind")},
        "verbs": _parse_strings(entry.get("verbs") or []),
    }


def _parse_string(value: object) -> str:
    if not isinstance(value, str | None):
        raise TypeError(f"expected a string, not {type(value).__name__}")
    return (value or "").encode().decode()  # raises ValueError for a lone surrogate


def _parse_strings(values: object) -> list[str]:
    if not isinstance(values, list):
        raise TypeError(f"expected a list, not {type(values).__name__}")
    return [_parse_string(each) for each in values]


def _fetch_openapi(fetch: Fetch, version: GroupVersion, known: OpenApi) -> OpenApi:
    def get(path: str) -> bytes | None:
        code, _, body = fetch(path, JSON)
        if code not in (200, 404):
            raise ConnectionError(f"{path} returned {code}")
        return body if code == 200 else None

    path = "apis/{}/{}".format(*version)
    listed = json.loads(get("/openapi/v3") or b"{}").get("paths") or {}
    url = _parse_string(listed[path]["serverRelativeURL"]) if path in listed else ""
    if "hash=" in url and url == known.v3_url:
        return known
    v3, v2 = get(f"/openapi/v3/{path}") if url else None, get("/openapi/v2")
    try:
        return OpenApi(url, v3, v2 and extract_swagger_paths(json.loads(v2), version))
    except checks.MALFORMED as error:
        log.warning(
            "the OpenAPI v2 of an APIService is left out", extra={"api": "/".join(version), "error": repr(error)}
        )
        return OpenApi(url, v3)


def extract_swagger_paths(document: Object, version: GroupVersion) -> bytes:
    """Extract the paths of a group version and the definitions that they use. Shared parameters are inlined."""
    prefix = "/apis/{}/{}/".format(*version)
    definitions: Object = {}
    inlined_bytes = 0

    def resolve_references(value: Any) -> Any:
        nonlocal inlined_bytes
        if isinstance(value, list):
            return [resolve_references(each) for each in value]
        if not isinstance(value, dict):
            return value
        if isinstance(reference := value.get("$ref"), str):
            section, _, name = reference.removeprefix("#/").partition("/")
            target = document[section][name.replace("~1", "/").replace("~0", "~")]
            if section != "definitions":
                inlined_bytes += len(json.dumps(target))
                if inlined_bytes > _INLINED_BYTES_MAX:
                    raise ValueError("its shared parameters are too large")
                return resolve_references(target)
            if name not in definitions:
                definitions[name] = None  # a definition may refer to itself
                definitions[name] = resolve_references(target)
        return {key: resolve_references(each) for key, each in value.items()}

    paths = {
        path: resolve_references(item) for path, item in document["paths"].items() if f"{path}/".startswith(prefix)
    }
    part = {"paths": paths, "definitions": definitions}
    checks.check_depth(part)
    for schema in definitions.values():
        checks.check_v2_schema(schema, definitions)
        if _GVK in schema:  # Drop the kinds of other groups, or clients would validate them with this schema.
            schema[_GVK] = [each for each in schema[_GVK] if each["group"] == version[0]]
    gnostic.encode(part)  # This raises if the part has no protobuf form.
    return json.dumps(part, separators=(",", ":"), allow_nan=False).encode()
