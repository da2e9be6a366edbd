"""Which figures the manual shows."""

import re
from collections.abc import Sequence

from bench.harness import results
from bench.harness.results import Figure, Origin

SECTIONS = (
    "rates",
    "server-cpu",
    "lone-writes",
    "node",
    "idle",
    "memory",
    "disk-writes",
    "history-writes",
    "history-idle",
    "history-reads",
    "devices",
    "envtest",
    "clients",
    "operators",
    "logs",
    "tenants",
    "virtual-addresses",
    "volumes",
    "kubectl",
    "verdict",
    "plan",
    "undo",
    "good-release",
    "crowd",
    "hosts",
    "scale/1000",
    "scale/1000 --peer",
    "restart",
    "largest",
    "node-cost",
    "failover/10000",
    "failover/20000",
    "failover/50000 --pods 1",
    "failover/3000 --etcd",
    "wheel",
    "build",
    "conformance",
)
"""In the order in which bench/capacity.sh measures them. A run of a series is named SERIES/ARGUMENTS."""
ONLY_PRINTED = {
    "rates": ": server CPU$",  # the section `server-cpu` has it
    "tenants": "^(agent|server|controllers): ",
    "scale": ": harness$",
}
"""A section or series to a pattern for the labels that are not recorded."""


def record(name: str, figures: Sequence[Figure], origin: Origin) -> None:
    """Store a section. Once a series has all its published runs, its other runs stay only if they are of this code."""
    series = name.partition("/")[0]
    omitted = ONLY_PRINTED.get(series)
    results.record(name, [each for each in figures if not (omitted and re.search(omitted, each.label))], origin)
    sections = results.load()
    wanted, present = ({key for key in keys if key.startswith(f"{series}/")} for keys in (SECTIONS, sections))
    if name in wanted and wanted <= present:
        outdated = {key for key in present - wanted if not sections[key].origin.is_current()}
        results.save({key: section for key, section in sections.items() if key not in outdated})
