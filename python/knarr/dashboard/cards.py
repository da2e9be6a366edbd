"""The building blocks of an object's summary. The page renders them without knowing the kind."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

from knarr.client.protocol import Object

ROWS_MAX: Final = 200
TEXT_CHARACTERS_MAX: Final = 10_000
_DEPTH_MAX: Final = 12
_PATH_CHARACTERS_MAX: Final = 200  # Paths are limited, because every leaf below a key repeats the key's path.
_ABSENT: Final = (None, "", "<none>", "<unset>")
#: The kind that a field refers to by convention, if the reference does not say.
_REFERENCE_KINDS: Final = {
    "backendRefs": "Service",
    "certificateRefs": "Secret",
    "configMap": "ConfigMap",
    "configMapKeyRef": "ConfigMap",
    "configMapRef": "ConfigMap",
    "imagePullSecrets": "Secret",
    "parentRefs": "Gateway",
    "secret": "Secret",
    "secretKeyRef": "Secret",
    "secretRef": "Secret",
    "secrets": "Secret",
    "service": "Service",
}
_NAME_KINDS: Final = {
    "claimName": "PersistentVolumeClaim",
    "gatewayClassName": "GatewayClass",
    "nodeName": "Node",
    "secretName": "Secret",
    "serviceAccountName": "ServiceAccount",
    "serviceName": "Service",
    "storageClassName": "StorageClass",
    "volumeName": "PersistentVolume",
}


def value(content: object, **style: object) -> Object:
    """A value to display.

    style: `tone` for a badge, `code` for preformatted text, `percent` for a meter, `to` for a link.
    """
    text = content if isinstance(content, str) else json.dumps(content)
    if len(text) > TEXT_CHARACTERS_MAX:
        text = text[:TEXT_CHARACTERS_MAX] + "…"
    return {"text": text, **style}


def link(kind: str, name: str | None) -> Object | None:
    """A link to an object in the page's namespace, or to an object without a namespace."""
    return value(name, to={"kind": kind, "name": name}) if name else None


def reference(target: Object | None, default_kind: str = "") -> Object | None:
    """A link for a reference such as `roleRef`, or None if `target` is not a reference."""
    fields = {key: each for key, each in (target or {}).items() if isinstance(each, str)}
    kind = fields.get("kind", default_kind)
    if not (kind and fields.get("name")):
        return None
    to = {key: fields[key] for key in ("apiVersion", "namespace", "name") if fields.get(key)} | {"kind": kind}
    if group := fields.get("apiGroup") or fields.get("group"):
        to["apiVersion"] = f"{group}/"
    return value(f"{kind} {fields['name']}", to=to)


def _cell(content: object) -> list[Object]:
    parts = [each for each in (content if isinstance(content, list) else [content]) if each not in _ABSENT]
    if len(parts) > ROWS_MAX:
        parts = [*parts[:ROWS_MAX], "…"]
    return [each if isinstance(each, dict) else value(each) for each in parts]


def grid(title: str, headings: Sequence[str], rows: Iterable[Sequence[object]]) -> Object:
    """A table. A cell is a scalar, a `value`, or a list of these. Empty columns are left out."""
    cells = [[_cell(each) for each in row] for row in islice(rows, ROWS_MAX + 1)]
    used = [any(column) for column in zip(*cells, strict=True)]
    return {
        "title": title,
        "headings": [each for each, keep in zip(headings, used, strict=False) if keep],
        "rows": [[each for each, keep in zip(row, used, strict=True) if keep] for row in cells[:ROWS_MAX]],
        "truncated": len(cells) > ROWS_MAX,
    }


def facts(title: str, entries: Iterable[tuple[str, object]]) -> Object:
    """Names with their values: a grid without headings. Empty values are left out."""
    return grid(title, (), (each for each in entries if _cell(each[1])))


def pairs(mapping: Mapping[str, object] | None) -> list[str]:
    return [f"{key}={each}" for key, each in (mapping or {}).items()]


def flatten(content: Any, path: str = "", field: str = "", depth: int = 0) -> Iterator[tuple[str, Object]]:
    """The leaves of any JSON value, by path. References become links."""
    if len(path) > _PATH_CHARACTERS_MAX:
        path = "…" + path[-_PATH_CHARACTERS_MAX:]
    if depth > _DEPTH_MAX or content in ({}, []):
        yield from [(path, value(content))] if path else []
    elif isinstance(content, dict):
        if target := reference(content, _REFERENCE_KINDS.get(field, "")):
            yield path or "name", target
        for key, each in content.items():
            if not (target and key in ("apiVersion", "apiGroup", "group", "kind", "name", "uid", "resourceVersion")):
                yield from flatten(each, f"{path}.{key}" if path else key, key, depth + 1)
    elif isinstance(content, list) and all(isinstance(each, str) for each in content):
        yield path, value(", ".join(content))
    elif isinstance(content, list):
        for index, each in enumerate(content):
            yield from flatten(each, f"{path}[{index}]", field, depth + 1)
    elif isinstance(content, str) and content:
        named = link(_NAME_KINDS[field], content) if field in _NAME_KINDS else None
        yield path, named or value(content, code="\n" in content or len(content) > 200)
    elif content not in _ABSENT:
        yield path, value(content)


def links_in(content: object) -> list[Object]:
    return [each for _, each in flatten(content) if "to" in each]
