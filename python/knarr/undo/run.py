"""One undo from beginning to end: finds the entry, plans, asks, waits, writes, and checks the result."""

import time
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from knarr.client.command_headers import one_command
from knarr.client.field_diff import field_changes
from knarr.client.history import Entry, History, read_latest
from knarr.client.http import HttpClient
from knarr.client.recent_commands import noted_command
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS
from knarr.kits.objects import uid_of
from knarr.undo.boundaries import check_entry
from knarr.undo.choice import Chooser, Target, command_of, read_entry, single_entry
from knarr.undo.executor import Executor, StalePlan, wait_until_gone
from knarr.undo.facts import Facts
from knarr.undo.holds import without_unsafe
from knarr.undo.last_command import Caller
from knarr.undo.needed_data import Need, find_needs
from knarr.undo.objects import Key
from knarr.undo.outcome import check_outcome
from knarr.undo.plan import UndoFailed, UndoPlan, Wait
from knarr.undo.planner import make_plan, without_refused
from knarr.undo.reading import Reader
from knarr.undo.stuck_pods import free_stateful_sets
from knarr.undo.surroundings import read_surroundings
from knarr.undo.unchecked import unchecked_steps
from knarr.undo.volumes import volumes_at_stake
from knarr.volumes.bin_forecast import bin_problems

#: The interval between new plans while the undo waits for a deletion. The deletion may never happen, for example if the
#: object gets another owner.
_REPLAN_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    entry: str = ""  # by default, the user's own last entry
    only: Key | None = None  # the one object to undo
    namespace: str = ""  # limits the search for the user's last entry to this namespace
    is_dry_run: bool = False
    is_partial: bool = False
    accepts_unchecked: bool = False  # whether to carry out steps whose guards could not read what they need
    is_command_line: bool = False  # whether the user's commands are noted in a file, and not in this process
    seconds: float  # the limit of each wait
    confirm: Callable[[UndoPlan], object] | None = None  # called before writes; raises to prevent them
    # If true, `confirm` does not prompt the user, so the plan is still current when `confirm` returns.
    is_confirmed: bool = False
    say: Callable[[str], object] = lambda text: None  # gets a progress message for each wait
    amend: Callable[[Entry], Entry] = lambda entry: entry  # may drop changes, or alter the states to restore


class _Checked(NamedTuple):
    """A plan, and what it was made from."""

    plan: UndoPlan
    facts: Facts
    needs: list[Need]


async def undo(client: HttpClient, request: Request) -> UndoPlan:
    """Plan an undo, and carry it out unless the plan has refusals or this is a dry run. Returns the plan.

    Raises UndoFailed, HistoryUnavailable and ApiError.
    """
    target = Target(request.entry, only=request.only) if request.entry else await _choose(client, request)
    history = await _read_entry(client, target.entry, target.user, target.only, request)
    command = command_of(history.entries[0].id, target.only)
    noted = noted_command(client.connection, command, is_saved=request.is_command_line)
    # A later run recognizes these writes by the command.
    with nullcontext(None) if request.is_dry_run else noted as mark_complete, one_command(command, is_separate=True):
        plan = await _plan_and_write(client, history, target.only, request)
        if mark_complete and plan.is_done and not plan.missing:
            mark_complete()
    plan.undo_entry = await _entry_made_by(client, plan) if plan.is_done and plan.steps else target.earlier_undo
    return plan


async def _choose(client: HttpClient, request: Request) -> Target:
    async def plan(target: Target) -> UndoPlan:
        history = await _read_entry(client, target.entry, target.user, target.only, request)
        return (await _checked_plan(client, history, target.only, request)).plan

    chooser = Chooser(client, await Caller.read(client), request.only, request.namespace, plan, request.say)
    return await chooser.choose(needs_file=request.is_command_line)


async def _read_entry(client: HttpClient, entry_id: str, author: str, only: Key | None, request: Request) -> History:
    history = await read_entry(client, entry_id)
    return replace(history, entries=(request.amend(single_entry(history.entries, author, only)),))


async def _plan_and_write(client: HttpClient, history: History, only: Key | None, request: Request) -> UndoPlan:
    end = time.monotonic() + request.seconds
    announced: set[Key] = set()
    while True:
        try:
            plan, facts, needs = await _confirmed_plan(client, history, only, request)
            if _is_only_shown(plan, request):
                return plan
            await Executor(client, plan, request.seconds, request.say).run()
        except StalePlan:
            continue
        if not plan.waits:
            plan.missing += await check_outcome(client, facts, plan, needs)
            plan.missing += await free_stateful_sets(client, plan)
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


def _is_only_shown(plan: UndoPlan, request: Request) -> bool:
    return bool(plan.refusals or (request.is_dry_run and (plan.steps or not plan.waits)))


async def _confirmed_plan(client: HttpClient, history: History, only: Key | None, request: Request) -> _Checked:
    """The plan that the user has confirmed.

    A person may take long to answer, so this plans again after each answer, until the plan equals the one shown. The
    entry is read again too, because its command may still have been running.
    """
    checked = await _checked_plan(client, history, only, request)
    while checked.plan.steps and not _is_only_shown(checked.plan, request) and request.confirm is not None:
        request.confirm(checked.plan)
        if request.is_confirmed:
            break
        shown = _confirmed_content(checked.plan)
        entry = checked.plan.entry
        history = await _read_entry(client, entry.id, entry.user, only, request)
        checked = await _checked_plan(client, history, only, request)
        if _confirmed_content(checked.plan) == shown:
            break
        request.say("the cluster has changed meanwhile, so that plan is not carried out")
    return checked


def _confirmed_content(plan: UndoPlan) -> object:
    """All that a user has agreed to, including the objects' uids and the values that a plan hides."""
    updates = [field_changes(step.live, step.body) for step in plan.steps if step.action == "update"]
    return str(plan), [uid_of(step.live) for step in plan.steps], updates


async def _checked_plan(client: HttpClient, history: History, only: Key | None, request: Request) -> _Checked:
    reader = Reader(client, history, only, request.is_partial)
    facts = await reader.read()
    await read_surroundings(client, facts)
    plan = make_plan(facts)
    if refused := {each.key for each in plan.refusals if each.key}:
        await reader.add_details(refused)
        plan = make_plan(facts)
    facts.bin_problems = await bin_problems(client, volumes_at_stake(facts, plan))
    if facts.bin_problems:
        plan = make_plan(facts)
    effects = facts.effects()
    if only is not None and not effects:
        raise UndoFailed(
            f"the entry {facts.entry.id} has not changed {only}", _hint_for_unchanged_object(facts.entry, only)
        )
    unchecked = unchecked_steps(facts, plan, is_attended=request.confirm is not None and not request.is_confirmed)
    if request.accepts_unchecked:
        plan.warnings += [replace(each, hint="") for each in unchecked]
    else:
        plan.refusals += unchecked
    await Executor(client, plan, request.seconds, request.say).check()
    await check_entry(client, plan)
    needs = find_needs(facts, effects)
    plan = without_unsafe(facts, without_refused(plan) if request.is_partial else plan, needs)
    return _Checked(plan, facts, needs)


def _hint_for_unchanged_object(entry: Entry, wanted: Key) -> str:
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
    # Ignore a stale history. It might lack this undo, and give the id of an earlier undo of the same entry instead.
    entries = () if history.stale else history.entries
    return next((each.id for each in entries if each.command.startswith(command_of(plan.entry.id, None))), "")
