"""Goal: the reasons of `why` are stable codes. Each is a literal that the reference lists, and each listed one still
exists. Method: read the source and the reference."""

import ast
import re
from functools import cache
from pathlib import Path

from knarr import diagnosis
from knarr.diagnosis import pods, route_faults, scheduling, stale

PACKAGE = Path(diagnosis.__file__).parent
REFERENCE = Path(__file__).parents[3] / "docs/reference"
#: The position of the reason among the arguments, by the name of what is called.
POSITIONS = {"cause": 1, "_cause": 1, "Fault": 0, "FaultType": 0, "_Warning": 0}
#: The reasons that reach their call in a variable.
IN_TABLES = {
    *(reason for reason, _, _ in pods._SETUP_FAILURES.values()),
    *(reason for _, reason, _ in scheduling._SCHEDULER_FAILURES),
    *route_faults.REPORTED,
    *stale._REASONS.values(),
    "NodeLimitExceeded",
    "StaleImage",
}
#: Where a reason is passed on. Before adding one, make sure that its values are found above.
PASSED_ON = {
    *(f"{module}: reason" for module in ("containers", "environment_causes", "pods", "ports", "scheduling", "stale")),
    *("backups: fault.code", "certificates: fault.code", "node_faults: report.code"),
    *("route_reports: reason", "route_reports: each.reason", "route_reports: fault.reason"),
    *("inquiry: finding.reason", "inquiry: f'Missing{resource.kind}'"),
}


@cache
def nodes():
    """Each node of the syntax trees, after the name of its module."""
    shared = (PACKAGE.parent / name for name in ("conventions/node_faults.py", "volumes/conventions/verdicts.py"))
    paths = (*PACKAGE.glob("*.py"), *shared)
    return [(path.stem, node) for path in paths for node in ast.walk(ast.parse(path.read_text()))]


def reason_arguments():
    for module, node in nodes():
        name = isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2]
        if name in POSITIONS:
            yield module, node.args[POSITIONS[name]]


def codes_in(text):
    return set(re.findall(r"`([A-Z]\w+)`", text))


def listed():
    section = (REFERENCE / "diagnosis.md").read_text().partition("\n## Reasons\n")[2].partition("\n## ")[0]
    return codes_in(section.partition("\n|")[2])


def test_no_reason_is_computed():
    others = {
        f"{module}: {ast.unparse(each)}" for module, each in reason_arguments() if not isinstance(each, ast.Constant)
    }
    assert others <= PASSED_ON


def test_the_reference_lists_each_reason():
    literals = {each.value for _, each in reason_arguments() if isinstance(each, ast.Constant)}
    elsewhere = codes_in("".join((REFERENCE / name).read_text() for name in ("node-faults.md", "volumes.md")))
    assert (literals | IN_TABLES) - listed() - elsewhere == set()


def test_no_listed_reason_is_gone():
    assert listed() - {node.value for _, node in nodes() if isinstance(node, ast.Constant)} == set()
