"""Goal: no field of a pod, Service, node or volume is silently ignored. Method: the schemas are compared with the list
in fields.txt, and the list with the tests that it names."""

import gzip
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from tests.api.mutations import KINDS
from tests.api.schemas import fields_of, item_of
from tests.support.clusters import ROOT

WITH_TEST = ("obeyed", "rejected", "warned", "dropped")


class Entry(NamedTuple):
    """inputs: files with the test's cases, if they are not in its own file."""

    type: str
    field: str
    fate: str
    test: str
    inputs: list[str]


@cache
def entries() -> list[Entry]:
    found, heading = [], [""]
    for line in Path(__file__).with_name("fields.txt").read_text().splitlines():
        line = line.partition("#")[0]
        if line.startswith(" ") and line.strip():
            types, fields = line.split(":")
            fate, test, *inputs = [*heading, ""] if len(heading) == 1 else heading
            found += [Entry(type_, field, fate, test, inputs) for type_ in types.split() for field in fields.split()]
        elif line.strip():
            heading = line.split()
    return found


def reachable(type_: str, fates: dict[tuple[str, str], str]) -> Iterator[tuple[str, str]]:
    """The fields of a type, and those below the ones that are obeyed."""
    for field, shape in fields_of(type_).items():
        if field != "metadata" and not (type_ in KINDS and field in ("apiVersion", "kind")):
            yield type_, field
            if fates.get((type_, field)) == "obeyed":
                yield from reachable(item_of(shape), fates)


def test_every_field_is_listed_once() -> None:
    fates = {(entry.type, entry.field): entry.fate for entry in entries()}
    assert [entry[:2] for entry in entries() if fates[entry.type, entry.field] != entry.fate] == []
    assert len(fates) == len(entries())
    assert set(fates.values()) <= {*WITH_TEST, "data"}
    existing = {field for kind in KINDS if kind != "PodTemplate" for field in reachable(kind, fates)}
    assert sorted(existing - fates.keys()) == [], "add these fields to fields.txt"
    assert sorted(fates.keys() - existing) == [], "remove these fields from fields.txt"


def test_the_named_tests_exist_and_use_their_fields() -> None:
    sources = [*ROOT.glob("tests/**/test_*.py"), *ROOT.glob("rust/*/tests/*.rs"), *ROOT.glob("rust/*/src/**/*.rs")]
    files: dict[str, list[Path]] = {}
    for path in sources:
        for name in re.findall(r"(?:def (?=test_)|#\[test\]\s+fn )(\w+)", path.read_text()):
            files.setdefault(name, []).append(path)

    @cache
    def words(path: Path) -> set[str]:
        text = gzip.decompress(path.read_bytes()).decode() if path.suffix == ".gz" else path.read_text()
        return set(re.findall(r"\w+", text))

    tested = [entry for entry in entries() if entry.fate in WITH_TEST]
    assert sorted({entry.test for entry in tested} - files.keys()) == [], "fields.txt names tests that do not exist"
    unused = [
        f"{entry.type}.{entry.field}: {entry.test}"
        for entry in tested
        for inputs in [[path for pattern in entry.inputs for path in ROOT.glob(pattern)]]
        if not any(entry.field in words(path) for path in (*files[entry.test], *inputs))
    ]
    assert unused == []
