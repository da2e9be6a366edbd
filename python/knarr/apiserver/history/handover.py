"""Finds when a namespace was handed to a tenant, from the versions of its Namespace. No I/O.

The time is derived and not stored, so this also works for a tenant that came from a manifest or from an undo. If the
history lacks the hand-over itself, the oldest known version that names the tenant is used. That version is never
earlier than the hand-over.
"""

import json
from collections.abc import Iterable
from typing import Final

from knarr.apiserver.history.access import Start
from knarr.conventions.tenants import TENANT_OPTIONS
from knarr.kits.objects import Object, annotations_of

Subject = tuple[str, str]  # `users` or `groups`, and a name

# A placeholder subject. Every tenant's Namespace has it, even if the Namespace names no user or group.
_ANYBODY: Final = ("", "")
# Any tenant can act as a ServiceAccount. So for a ServiceAccount, the hand-over is always that of the latest tenant.
_ACCOUNTS: Final = "system:serviceaccount"


def find_handover(versions: Iterable[tuple[Start, Object]], user: str, groups: Iterable[str]) -> Start | None:
    """When this user last became a tenant of the namespace; None if the namespace never had a tenant.

    The user need not be a tenant, because a tenant can give roles to others. The result is then the time at which the
    last tenant was added.
    versions: oldest first.
    """
    added: dict[Subject, Start] = {}
    latest = None
    for start, namespace in versions:
        subjects = _subjects(namespace)
        if subjects - added.keys():
            latest = start
        added = {subject: added.get(subject, start) for subject in subjects}
    own = [("users", user), *(("groups", name) for name in groups)]
    starts = [added[each] for each in own if each in added and not each[1].startswith(_ACCOUNTS)]
    return min(starts) if starts else latest


def _subjects(namespace: Object) -> set[Subject]:
    text = annotations_of(namespace).get(TENANT_OPTIONS)
    if text is None:
        return set()
    try:
        options = dict(json.loads(text))
        return {_ANYBODY, *((field, str(name)) for field in ("users", "groups") for name in options.get(field, ()))}
    except ValueError, TypeError:
        return {_ANYBODY}
