"""Finds the "unknowns": a change's consequences that the copy cannot show. Each one makes the verdict "cannot tell".

operators.py   the outcome depends on a program that does not run in the copy
unjudged.py    the copy ignores what is written; for RBAC, see permissions.py
releases.py    the copy's pods always work, and nothing would stop real pods that fail; see unprobed.py
unread.py      the copy lacks something that matters to this change

These modules get their data from change.py, which reads from the real cluster only what the change touches.
"""

from collections.abc import Sequence

from knarr.planning.report import Unknown
from knarr.planning.unknowns import operators, releases, unjudged, unread
from knarr.planning.unknowns.change import Change


def find_unknowns(change: Change, known: Sequence[Unknown]) -> list[Unknown]:
    """The `known` unknowns of a change, and the others.

    For each object only the first is kept, because the first is the most specific. But an unknown that stops a release
    is always kept, so that accepting another one does not hide it.
    """
    found = list(known)
    named = {each.title for each in known}
    for module in (operators, releases, unjudged, unread):
        for each in module.find(change):
            if each.stops_release or each.title not in named:
                found.append(each)
                named.add(each.title)
    return found
