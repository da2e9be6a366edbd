"""Finds the "unknowns": a change's consequences that the copy cannot show. Each one makes the verdict "cannot tell".

operators.py   the outcome depends on a program that does not run in the copy
unjudged.py    the copy ignores what is written; for RBAC, see permissions.py
releases.py    the copy's pods always work, and nothing would stop real pods that fail; see unprobed.py
unread.py      the copy lacks something that matters to this change

These modules get their data from change.py, which reads from the real cluster only what the change touches.
"""

from __future__ import annotations

from knarr.planning.report import Unknown
from knarr.planning.unknowns import operators, releases, unjudged, unread
from knarr.planning.unknowns.change import Change


def find_unknowns(change: Change) -> list[Unknown]:
    """The unknowns of a change. For each object only the first is kept, because the first is the most specific."""
    found: dict[str, Unknown] = {}
    for module in (operators, releases, unjudged, unread):
        for each in module.find(change):
            found.setdefault(each.title, each)
    return list(found.values())
