"""The differences from Kubernetes that knarr keeps on purpose, each with its reason. Any other one is a failure.

Each is a row of docs/differences.md.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import NamedTuple

from tests.oracle.histories.state import State


class Kept(NamedTuple):
    """paths: shell patterns, separated by `|`. when(Kubernetes' state, knarr's state): limits it further."""

    reason: str
    paths: str
    when: Callable[[State, State], bool]


def _counts_nodes_rightly(state: State) -> bool:
    nodes = [path for path in state if re.fullmatch(r"Node \S+", path)]
    eligible = (
        f"{node} unselected" not in state
        and not re.search("repair|not-ready|unreachable", state.get(f"{node} taints", ""))
        for node in nodes
    )
    return sum(eligible) == state.get("DaemonSet web status desiredNumberScheduled", 0)


KEPT = (
    Kept(
        "A DaemonSet's status follows a node's taints and labels at once. Kubernetes waits until a pod has to change.",
        "DaemonSet web status *Scheduled|DaemonSet web status number*",
        lambda kubernetes, knarr: _counts_nodes_rightly(knarr) and not _counts_nodes_rightly(kubernetes),
    ),
)


def is_kept(path: str, kubernetes: State, knarr: State) -> bool:
    applying = (each for each in KEPT if any(fnmatchcase(path, pattern) for pattern in each.paths.split("|")))
    return any(each.when(kubernetes, knarr) for each in applying)
