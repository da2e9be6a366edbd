"""Completes the declarations of built-in kinds with data from Kubernetes' own tables."""

import json
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from typing import Any

from knarr.declare import Column, Kind, Subresource
from knarr.kits.package_files import package_file


def key(kind: Kind) -> str:
    """Return the kind's key in the table, such as `v1/Pod` or `apps/v1/Deployment`."""
    return f"{kind.group}/{kind.version}/{kind.kind}".lstrip("/")


@cache
def _names_table() -> Mapping[str, Any]:
    return dict(json.loads(package_file("api/_tables/kinds.json").read_bytes()))


def complete_kind(kind: Kind) -> Kind:
    """Fill in a kind's names, scope, verbs, type and column descriptions from Kubernetes' table. Kinds that are not in
    the table are returned unchanged."""
    known = _names_table().get(key(kind))
    if known is None:
        return kind
    return replace(
        kind,
        plural=known["plural"],
        singular=known["singular"],
        short=tuple(known["short"]),
        categories=tuple(known["categories"]),
        namespaced=known["namespaced"],
        verbs=tuple(known["verbs"]),
        type=known["type"],
        subresources=tuple(_complete_subresource(one, known["subresources"]) for one in kind.subresources),
        columns=tuple(_complete_column(one, known["columns"]) for one in kind.columns),
    )


def _complete_subresource(one: Subresource, known: Mapping[str, Any]) -> Subresource:
    if one.name not in known or one.verbs:
        return one
    body = known[one.name]["body"]
    return replace(one, verbs=tuple(known[one.name]["verbs"]), body=tuple(body) if body else None)


def _complete_column(one: Column, known: Mapping[str, str]) -> Column:
    return one if one.description else replace(one, description=known.get(one.of or one.path, ""))
