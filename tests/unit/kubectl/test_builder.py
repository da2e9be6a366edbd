"""Goal: files are read like kubectl reads them. Method: files with several documents, and with mistakes."""

from pathlib import Path
from typing import Any

from knarr.kubectl.flags import parse
from knarr.kubectl.resource.builder import FILES, SELECTOR, read_raw_objects
from knarr.kubectl.session import GLOBAL, Session


def read(path: Path, text: str, *words: str) -> tuple[list[Any], list[str]]:
    path.write_text(text)
    line = parse([*GLOBAL, *FILES, SELECTOR], ["-f", str(path), *words], command="kubectl apply")
    errors: list[Exception] = []
    found = [item for _, item in read_raw_objects(Session(line.flags, "kubectl"), line.flags, errors)]
    return found, [str(error).replace(str(path), "FILE") for error in errors]


def test_documents(tmp_path: Path) -> None:
    path = tmp_path / "a.yaml"
    assert read(path, "---\na: 1\n--- # next\n\n---\nb: 2\n") == ([{"a": 1}, {"b": 2}], [])
    assert read(path, '{"a": 1}\n{"b": 2}\n') == ([{"a": 1}, {"b": 2}], [])
    assert read(path, "{a: 1}\n---\nb: 2\n") == ([{"a": 1}, {"b": 2}], [])
    assert read(path, '{"a": 1}\n---\nb: 2\n') == ([{"a": 1}, {"b": 2}], [])
    assert read(path, "kind: List\nitems: [{a: 1}, {b: 2}]\n") == ([{"a": 1}, {"b": 2}], [])


def test_what_is_before_a_mistake_counts(tmp_path: Path) -> None:
    found, errors = read(tmp_path / "a.yaml", "a: 1\n---\nb: [\n---\nc: 3\n")
    assert found == [{"a": 1}]
    assert [error.partition(": yaml")[0] for error in errors] == ["error parsing FILE: error converting YAML to JSON"]


def test_a_selector_counts_for_files(tmp_path: Path) -> None:
    text = "metadata: {labels: {a: b}}\n---\nmetadata: {labels: {a: c}}\n"
    assert read(tmp_path / "a.yaml", text, "-l", "a=c") == ([{"metadata": {"labels": {"a": "c"}}}], [])
