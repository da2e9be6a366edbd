"""Generates python/knarr/api/_tables/kinds.json: what Kubernetes' tables contain about each kind, so that
declarations need not repeat it.

Names, scope and verbs are included for every kind. Descriptions of fields are long, so only those of columns are
included.
"""

import json
import zlib
from collections.abc import Iterator, Mapping
from typing import Any

lazy from knarr.api import declared
lazy from knarr.api._names import key

from tools.committed import ROOT, write_or_compare

TABLES = ROOT / "python" / "knarr" / "api" / "_tables"
FILE = TABLES / "kinds.json"


def table(name: str) -> Any:
    return json.loads(zlib.decompress((TABLES / f"{name}.json.zz").read_bytes()))


def described_by() -> Iterator[tuple[str, str]]:
    """Each kind, and the field whose description a column uses."""
    for _, kind in declared():
        for column in kind.columns:
            if not column.description:
                yield key(kind), column.of or column.path


def rows(types: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """`group/version/Kind` to names, scope, verbs and subresources."""
    names = {tuple(gvk): one["n"] for one in types["types"] for gvk in one.get("k", ())}
    found: dict[str, dict[str, Any]] = {}
    by_plural: dict[tuple[str, str, str], dict[str, Any]] = {}
    for row in types["resources"]:
        (group, version), (plural, _, subresource) = row["group_version"], row["name"].partition("/")
        if subresource:
            body = [row.get("group", group), row.get("version", version), row["kind"]]
            parent = by_plural[group, version, plural]
            same = body == [group, version, parent["kind"]]
            parent["subresources"][subresource] = {"verbs": row["verbs"], "body": None if same else body}
            continue
        by_plural[group, version, plural] = found[f"{group}/{version}/{row['kind']}".lstrip("/")] = {
            "kind": row["kind"],
            "plural": plural,
            "singular": row["singularName"],
            "short": row.get("shortNames", []),
            "categories": row.get("categories", []),
            "namespaced": row["namespaced"],
            "verbs": row["verbs"],
            "type": names[group, version, row["kind"]],
            "subresources": {},
            "columns": {},
        }
    return found


def text() -> str:
    """The file's content. Raises KeyError if no field describes a column."""
    types, descriptions = table("types"), table("descriptions")
    shapes = {one["n"]: {field["n"]: field["s"] for field in one["f"]} for one in types["types"]}
    numbers = [one["n"] for one in types["types"]]
    found = rows(types)
    for kind, path in described_by():
        holder = found[kind]["type"]
        *way, last = path.split(".")
        for step in way:
            holder = numbers[int(shapes[holder][step].rpartition("#")[2])]
        # only OpenAPI adds the values of enumerations
        found[kind]["columns"][path] = (
            descriptions[holder]["f"][last]["d"].partition("Possible enum values:")[0].rstrip()
        )
    return json.dumps(found, indent=1, sort_keys=True) + "\n"


def run(check: bool) -> int:
    """Write the file, or compare it. Returns the exit code."""
    return write_or_compare(FILE, text(), "names", check)
