"""Generates the documents of all built-in kinds, which knarr-kinds' tests compile:
rust/knarr-kinds/testdata/kinds.json."""

import json

lazy from knarr.api import documents

from tools.committed import ROOT, write_or_compare

FILE = ROOT / "rust" / "knarr-kinds" / "testdata" / "kinds.json"


def text() -> str:
    """`group/version/Kind` to the document that the core compiles, including admission."""
    found = {
        f"{kind.group}/{kind.version}/{kind.kind}".lstrip("/"): json.loads(document) for kind, document in documents()
    }
    return json.dumps(found, indent=1, sort_keys=True) + "\n"


def run(check: bool) -> int:
    """Write the file, or compare it. Returns the exit code."""
    return write_or_compare(FILE, text(), "kinds", check)
