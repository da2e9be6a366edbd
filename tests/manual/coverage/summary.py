"""Sums up a JSON report of coverage.py by package, as a table in Markdown. `sh tests/manual.sh coverage` runs this."""

import json
import sys
from collections import Counter, defaultdict
from pathlib import Path, PurePosixPath

COUNTS = ("covered_lines", "num_statements", "covered_branches", "num_branches")


def package_of(file: str) -> str:
    parts = PurePosixPath(file).relative_to("python/knarr").parts
    return parts[0] if len(parts) > 1 else "(top level)"


def share(covered: int, total: int) -> str:
    return f"{100 * covered // total} % of {total:,}" if total else "none"


def row(name: str, counts: Counter[str]) -> str:
    branches = share(counts["covered_branches"], counts["num_branches"])
    lines = share(counts["covered_lines"], counts["num_statements"])
    return f"| {name} | {branches} | {lines} |"


def table(report: dict) -> str:
    packages: dict[str, Counter[str]] = defaultdict(Counter)
    for file, measured in report["files"].items():
        packages[package_of(file)].update({name: measured["summary"][name] for name in COUNTS})
    rows = [row(name, counts) for name, counts in sorted(packages.items())]
    total = row("**all**", sum(packages.values(), Counter()))
    return "\n".join(["| package | branches taken | lines run |", "| --- | ---: | ---: |", *rows, total])


if __name__ == "__main__":
    print(table(json.loads(Path(sys.argv[1]).read_text())))
