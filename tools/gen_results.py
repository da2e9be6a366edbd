"""Writes the recorded figures of bench/results.json into the documents: a table between each pair of markers.

    <!-- results: NAME -->
    <!-- /results -->

NAME is a section, a series of sections (`scale` for `scale/1000`, `scale/10000` ...), `headline` or `sizing`.
"""

import re
import sys
from collections.abc import Mapping
from typing import Final

from bench.harness import report, results
from bench.harness.results import KNARR, KUBERNETES, Figure, Section
from tools import gen_sizing
from tools.committed import ROOT, write_or_compare

MARKED: Final = re.compile(r"(<!-- results: (\S+) -->\n).*?(<!-- /results -->)", re.S)
HEADLINE: Final = (
    ("rates", "start until pods can be created"),
    ("node", "idle memory of the control plane"),
    ("node", "idle memory of the node"),
    ("node", "idle CPU of control plane and node"),
    ("node", "pod from `kubectl apply` until Ready"),
    ("rates", "client-go, 32 in flight: create a pod"),
    ("rates", "client-go, 1 in flight: create a pod"),
    ("rates", "get a pod"),
    ("rates", "watch, 200 watchers"),
)
LABELS: Final = {
    "client-go, 32 in flight: create a pod": "create pods that all differ, with client-go, 32 at a time",
    "client-go, 1 in flight: create a pod": "the same, one at a time",
}
"""The README's label of a row, if it differs from the recorded one."""
FAILOVER: Final = "leader killed: until the service levels hold for good"
# For each row: the recorded section, the recorded label, and the label to show.
LARGE_HEADLINE: Final = (
    ("failover/20000", "quiet: memory of the largest master", "20,000 nodes, three masters: memory of a master"),
    ("failover/20000", FAILOVER, "20,000 nodes: leader killed, until the service levels hold"),
)


def headline(sections: Mapping[str, Section]) -> str:
    figures = {(name, figure.label): figure for name, section in sections.items() for figure in section.figures}
    [counts] = sections["conformance"].figures
    label = f"{counts.label}, {sum(counts.values.values()):.0f} tests"
    rows = [Figure(label, "passed", {KNARR: counts.values["passed"]})]
    for figure in (figures[key] for key in HEADLINE):
        values = {side: figure.values[side] for side in (KUBERNETES, KNARR)}
        rows.append(Figure(LABELS.get(figure.label, figure.label), figure.unit, values))
    for section, recorded, shown in LARGE_HEADLINE:
        figure = figures[section, recorded]
        [value] = figure.values.values()
        rows.append(Figure(shown, figure.unit, {KNARR: value}))
    origins = [sections[name].origin for name, *_ in (*HEADLINE, *LARGE_HEADLINE)]
    machines = dict.fromkeys(origin.hardware.partition(", Linux")[0] for origin in origins)
    peers = dict.fromkeys(origin.peer for origin in origins if origin.peer)
    return f"{report.table(rows)}\n\nMeasured beside {' and '.join(peers)} on {' and '.join(machines)}."


def render(name: str, sections: Mapping[str, Section]) -> str:
    """Raises LookupError if nothing is recorded under this name."""
    if name == "headline":
        return headline(sections)
    if name == "sizing":
        return gen_sizing.table(sections)
    by_size = sorted(sections, key=lambda key: (len(key.split()[0]), key))
    series = [key for key in by_size if key.startswith(f"{name}/")]
    return report.series([sections[key] for key in series]) if series else report.section(sections[name])


def fill(document: str, sections: Mapping[str, Section]) -> str:
    return MARKED.sub(lambda marked: f"{marked[1]}{render(marked[2], sections)}\n{marked[3]}", document)


def run(check: bool) -> int:
    """Write the tables, or compare them if `check` is set. Returns the exit code."""
    sections = results.load()
    codes = []
    for path in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))):
        try:
            codes.append(write_or_compare(path, fill(path.read_text(encoding="utf-8"), sections), "results", check))
        except LookupError as missing:
            print(f"error: {path.relative_to(ROOT)} needs {missing}, which is not recorded", file=sys.stderr)
            codes.append(2)
    return max(codes)
