"""`Client.undo`."""

import math
from typing import Any

from knarr.client.errors import InputError
from knarr.client.http import HttpClient
from knarr.sdk.arguments import ENTRY_ID, checked, optional_reference
from knarr.sdk.history import select_changes
from knarr.sdk.kinds import ALL, Kinds
lazy from knarr.client.history import Entry
lazy from knarr.undo import UndoFailed, UndoPlan
lazy from knarr.undo.objects import Key
lazy from knarr.undo.run import Request, undo


def _entry(name: str, value: Any) -> None:
    entry_id = getattr(value, "id", value)
    if entry_id == "":  # An empty id must not be taken for the last entry.
        raise InputError(f"{name} is empty: pass an id from the history, or nothing for your last entry")
    ENTRY_ID(name, entry_id)


class Undoing:
    """The part of `Client` that takes back an entry of a knarr cluster's history."""

    _http: HttpClient
    _kinds: Kinds

    @checked(entry=_entry, target=optional_reference)
    async def undo(
        self,
        entry: Entry | str | None = None,
        *,
        target: Any = None,
        namespace: str | None = None,
        dry_run: bool = False,
        partial: bool = False,
        accept_unchecked: bool = False,
        timeout: float | None = 600,  # noqa: ASYNC109 - SyncClient cannot use asyncio.timeout
    ) -> UndoPlan:
        """Undo an entry of the history, without a prompt. The undo is complete only if the result's `missing` is empty.

        entry: an entry or its id; None: that of your last call, or after a complete undo the one before it.
        target: undo only what happened to this object, such as "deployment/web".
        dry_run: change nothing. The result has the steps and the refusals.
        partial: leave out the objects that are refused, and undo the others.
        accept_unchecked: go on even if a check cannot read what it needs.
        timeout: how many seconds to wait for a deletion to end, or for a volume.
        Raises knarr.undo.UndoFailed if it is refused or cannot go on, and HistoryUnavailable.
        """
        if target is None and namespace is not None:
            raise InputError("namespace is that of the target, so it needs one")
        request = Request(
            entry=entry if isinstance(entry, str) else entry.id if entry else "",
            only=None if target is None else await find_object(self._http, self._kinds, target, namespace),
            is_dry_run=bool(dry_run),
            is_partial=bool(partial),
            accepts_unchecked=bool(accept_unchecked),
            seconds=math.inf if timeout is None else timeout,
        )
        plan = await undo(self._http, request)
        if plan.refusals and not dry_run:
            raise UndoFailed("; ".join(each.text for each in plan.refusals), plan.refusals[0].hint, plan)
        return plan


async def find_object(http: HttpClient, kinds: Kinds, target: Any, namespace: str | None) -> Key:
    """Resolve an object's name, even if its kind was deleted. Raises InputError and ApiError."""
    if namespace == ALL:
        raise InputError("one object is in one namespace: name that instead of '*'")
    found = await select_changes(http, kinds, target, "", namespace, entry="", all=False)
    if not found["name"]:
        raise InputError(f"{target!r} names a kind but no object: write KIND/NAME")
    return Key(found["group"], found["resource"], found["namespace"] or "", found["name"])
