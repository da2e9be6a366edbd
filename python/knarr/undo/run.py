"""One undo from beginning to end: finds the entry, plans, asks, waits and writes."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from knarr.client.command_headers import one_command
from knarr.client.history import Entry, History, read_latest
from knarr.client.http import HttpClient
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS
from knarr.undo.choice import choose, command_of, read_entry, single_entry
from knarr.undo.executor import Executor, StalePlan, wait_until_gone
from knarr.undo.objects import Key
from knarr.undo.plan import UndoFailed, UndoPlan, Wait
from knarr.undo.planner import make_plan, without_refused
from knarr.undo.reading import Reader

_REPLAN_SECONDS: Final = 10.0  # An awaited object may stay, for example because it was given another owner.


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    entry: str = ""  # by default, the user's own last one
    only: Key | None = None  # the one object to undo
    namespace: str = ""  # in which the user's last entry has changed something
    is_dry_run: bool = False
    is_partial: bool = False
    seconds: float  # the limit of each wait
    confirm: Callable[[UndoPlan], object] = lambda plan: None  # is called before writes, and raises to prevent them
    say: Callable[[str], object] = lambda text: None  # gets what the undo is waiting for


async def undo(client: HttpClient, request: Request) -> UndoPlan:
    """Returns the plan, which is carried out unless it has refusals or this is a dry run.

    Raises UndoFailed, HistoryUnavailable and ApiError.
    """
    entry_id, author, only, earlier_undo = await choose(client, request.entry, request.only, request.namespace)
    history = await read_entry(client, entry_id)
    history = replace(history, entries=(single_entry(history.entries, author, only),))
    with one_command(command_of(entry_id, only), is_separate=True):  # A later run knows these writes by the command.
        plan = await _plan_and_write(client, history, only, request)
    plan.undo_entry = await _entry_made_by(client, plan) if plan.is_done and plan.steps else earlier_undo
    return plan


async def _plan_and_write(client: HttpClient, history: History, only: Key | None, request: Request) -> UndoPlan:
    end = time.monotonic() + request.seconds
    announced: set[Key] = set()
    while True:
        try:
            plan = await _checked_plan(client, history, only, request)
            if plan.refusals or (request.is_dry_run and (plan.steps or not plan.waits)):
                return plan
            if plan.steps:
                request.confirm(plan)
            await Executor(client, plan, request.seconds, request.say).run()
        except StalePlan:
            continue
        if not plan.waits:
            return plan
        awaited = plan.waits[0]
        if awaited.key not in announced:
            announced.add(awaited.key)
            request.say(_waiting_text(awaited))
        seconds = min(_REPLAN_SECONDS, end - time.monotonic())
        is_gone = await wait_until_gone(client, awaited.key, awaited.resource, awaited.uid, seconds)
        if not is_gone and time.monotonic() >= end:
            plan.is_done = False
            hint = f"`knarr why {awaited.key.arguments}` says what it waits for. Run the undo again when it is gone"
            raise UndoFailed(f"{awaited.key} is still being deleted", hint, plan)


async def _checked_plan(client: HttpClient, history: History, only: Key | None, request: Request) -> UndoPlan:
    reader = Reader(client, history, only, request.is_partial)
    facts = await reader.read()
    plan = make_plan(facts)
    if refused := {each.key for each in plan.refusals if each.key}:
        await reader.add_details(refused)
        plan = make_plan(facts)
    if only is not None and not facts.effects():
        raise UndoFailed(f"the entry {facts.entry.id} has not changed {only}", _where_to_look(facts.entry, only))
    await Executor(client, plan, request.seconds, request.say).check()
    return without_refused(plan) if request.is_partial else plan


def _where_to_look(entry: Entry, wanted: Key) -> str:
    for change in entry.changes:
        is_namesake = (change.group, change.resource, change.name) == (wanted.group, wanted.plural, wanted.name)
        if is_namesake and change.namespace != wanted.namespace:
            return f"it has changed the one in another namespace: add -n {change.namespace}"
    return f"`knarr history {entry.id}` shows what it has changed"


def _waiting_text(awaited: Wait) -> str:
    text = f"waiting until {awaited.key} is gone, because its deletion cannot be stopped"
    if awaited.key.is_a(PERSISTENT_VOLUME_CLAIMS):
        text += ". It stays while a pod uses it, so scale that pod's workload to 0"
    return text


async def _entry_made_by(client: HttpClient, plan: UndoPlan) -> str:
    """The id of the undo's own entry, or "" if it has written no object or is not recorded yet."""
    key = next((step.key for step in plan.steps if step.action != "restore"), None)
    if key is None:
        return ""
    history = await read_latest(
        client, limit=10, group=key.group, resource=key.plural, namespace=key.namespace, name=key.name
    )
    entries = () if history.stale else history.entries  # It might have only an earlier undo of the same entry.
    return next((each.id for each in entries if each.command.startswith(command_of(plan.entry.id, None))), "")
