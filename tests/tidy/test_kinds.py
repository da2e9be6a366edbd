"""Goal: a built-in kind needs only one Python file, at most one Rust file or folder, its test cases and generated
files. Method: code that serves all kinds is searched for names of kinds, and native functions that only one kind
uses must be in one place."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from knarr.admission import all_plugins
from knarr.api import all_kinds

ROOT = Path(__file__).parents[2]
NATIVES = ROOT / "rust" / "knarr-kinds" / "src"
#: What serves all kinds alike.
ENGINE = [ROOT / "rust" / f"knarr-{crate}" / "src" for crate in ("machinery", "schema", "store", "value", "watch")]
#: Tables that follow Kubernetes' own, by type: a kind that is missing there is served all the same.
TABLES = {
    "rust/knarr-machinery/src/counters.rs": "whose share of a quota lapses: only pods have a grace period",
    "rust/knarr-schema/src/decode/scalar.rs": "what Go calls the types of some fields, in errors",
    "rust/knarr-schema/src/ownership/reset.rs": "what a status update cannot own",
    "rust/knarr-schema/src/rules/meta.rs": "Events own nothing",
}


def natives_of(value: Any) -> Iterator[str]:
    """The native functions that a kind's document names."""
    if isinstance(value, list):
        for inner in value:
            yield from natives_of(inner)
    if isinstance(value, dict):
        if "native" in (value.get("rule"), value.get("default"), value.get("step")):
            yield value["name"]
        for key in ("cell", "plugin"):
            if isinstance(value.get(key), str) and value[key]:
                yield value[key]
        if isinstance(value.get("behavior"), dict):
            yield value["behavior"]["name"]
        for inner in value.values():
            yield from natives_of(inner)


def test_what_serves_all_kinds_names_none() -> None:
    names = {name for kind in all_kinds() for name in (kind.kind, kind.plural)}
    found = []
    for path in (path for crate in ENGINE for path in sorted(crate.rglob("*.rs")) if path.name != "tests.rs"):
        code = re.sub(r"(?m)^\s*//.*$", "", path.read_text().partition("#[cfg(test)]")[0])
        where = str(path.relative_to(ROOT))
        if where not in TABLES:
            found += [(where, text) for text in re.findall(r'"([A-Za-z]+)"', code) if text in names]
    assert found == [("rust/knarr-machinery/src/request.rs", "namespaces")], "only a query parameter has such a name"


def test_what_one_kind_needs_in_rust_stands_in_one_place() -> None:
    places = {
        name: path.relative_to(NATIVES).parts[0]
        for path in NATIVES.rglob("*.rs")
        for name in re.findall(r'^\s+\("([\w.]+)", ', path.read_text(), re.M)
    }
    used = {
        (kind.group, kind.version, kind.kind): set(natives_of(kind.document(all_plugins()))) for kind in all_kinds()
    }
    times = Counter(name for names in used.values() for name in names)
    for kind, names in used.items():
        own = {places[name] for name in names if times[name] == 1 and name in places}
        assert len(own) <= 1, (kind, own)
