"""Writes the recorded figures of bench/results.json into the documents: docs/scale.svg, and a table between each pair
of markers.

    <!-- results: NAME -->
    <!-- /results -->

NAME is a section, a series of sections (`scale` for `scale/1000`, `scale/5000` ...), `headline` or `sizing`.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from typing import Final

from bench.harness import report, results
from bench.harness.results import KNARR, Figure, Section
from tools import gen_scale, gen_sizing
from tools.committed import ROOT, write_or_compare

MARKED: Final = re.compile(r"(<!-- results: (\S+) -->\n).*?(<!-- /results -->)", re.S)
HEADLINE: Final = (
    ("rates", "start until pods can be created"),
    ("node", "idle memory of the control plane"),
    ("node", "idle memory of the node"),
    ("node", "idle CPU of control plane and node"),
    ("node", "pod from `kubectl apply` until Ready"),
    ("rates", "create a pod"),
    ("rates", "get a pod"),
    ("rates", "watch, 200 watchers"),
)


def headline(sections: Mapping[str, Section]) -> str:
    figures = {(name, figure.label): figure for name, section in sections.items() for figure in section.figures}
    [counts] = sections["conformance"].figures
    label = f"{counts.label}, {sum(counts.values.values()):.0f} tests"
    table = report.table(
        [Figure(label, "passed", {KNARR: counts.values["passed"]}), *(figures[key] for key in HEADLINE)]
    )
    origins = [sections[name].origin for name in dict.fromkeys(name for name, _ in HEADLINE)]
    commits, hardware = (
        "; ".join(dict.fromkeys(each)) for each in zip(*((o.commit, o.hardware) for o in origins), strict=True)
    )
    conformance = sections["conformance"].origin
    return (
        f"{table}\n\n`python -m tools bench`, commit {commits}, {hardware}.\n"
        f"Conformance: `{conformance.command}`, commit {conformance.commit}."
    )


def render(name: str, sections: Mapping[str, Section]) -> str:
    """Raises LookupError if nothing is recorded under this name."""
    if name == "headline":
        return headline(sections)
    if name == "sizing":
        return gen_sizing.table(sections)
    # the plain runs by size, then those with flags
    series = sorted(
        (key for key in sections if key.startswith(f"{name}/")), key=lambda key: (" " in key, len(key), key)
    )
    return report.series([sections[key] for key in series]) if series else report.section(sections[name])


def fill(document: str, sections: Mapping[str, Section]) -> str:
    return MARKED.sub(lambda marked: f"{marked[1]}{render(marked[2], sections)}\n{marked[3]}", document)


def run(check: bool) -> int:
    """Write the tables and the plot, or compare them if `check` is set. Returns the exit code."""
    sections = results.load()
    codes = [
        write_or_compare(ROOT / "docs" / "scale.svg", gen_scale.plot(gen_scale.points(sections)), "results", check)
    ]
    for path in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))):
        try:
            codes.append(write_or_compare(path, fill(path.read_text(encoding="utf-8"), sections), "results", check))
        except LookupError as missing:
            print(f"error: {path.relative_to(ROOT)} needs {missing}, which is not recorded", file=sys.stderr)
            codes.append(2)
    return max(codes)
