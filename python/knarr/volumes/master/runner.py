"""Runs one task to its end, in a process of its own.

The process keeps restic's traffic and the library for S3 out of the controllers. If it is killed, the service starts
another one, which continues from the task's plan.
"""

import asyncio
import os
import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, Conflict, NotFound
from knarr.client.http import HttpClient
from knarr.client.resources import CONFIG_MAPS
from knarr.cluster.api import group_record
from knarr.cluster.api.admin_client import admin_connection
from knarr.cluster.config import Config, load
from knarr.cluster.refusal import Refusal
from knarr.kits.restic import ResticError
from knarr.kits.tasks import Backoff
from knarr.volumes.master import backup_lookup, short_tasks, tasks
from knarr.volumes.master.agents import NodeUnreachable
from knarr.volumes.master.backup import back_up
from knarr.volumes.master.context import Context, TaskLost
from knarr.volumes.master.move import Move
from knarr.volumes.master.questions import Question
from knarr.volumes.master.restore import Restore
from knarr.volumes.master.tasks import Task

PROGRESS_SECONDS: Final = 1.0
RETRY_SECONDS: Final = (0.5, 10.0)
OUTAGE_SECONDS_MAX: Final = 600.0
"""How long a task waits for a node or the API, as for a reboot. A task that can no longer be undone waits for ever."""
STEADY_SECONDS: Final = 150.0  # Longer than any timeout. An attempt that lasts longer must have done real work.
UNDO_SECONDS_MAX: Final = 60.0
FAILURE_REASONS: Final = {"restore": "VolumeRestoreFailed", "move": "VolumeMoveFailed"}


class Operation(NamedTuple):
    run: Callable[[], Awaitable[None]]
    undo: Callable[[], Awaitable[None]] | None = None


def operation_of(context: Context) -> Operation:
    name = context.task.request.operation
    if name in ("restore", "move"):
        steps = Restore(context) if name == "restore" else Move(context)
        return Operation(steps.run, steps.undo)
    functions = {
        "backup": back_up,
        "list-backups": backup_lookup.look_up_claims if context.options.get("lookup") else short_tasks.list_backups,
        "purge": short_tasks.purge,
        "discard": short_tasks.discard,
    }
    if name not in functions:
        raise Refusal(f"the knarr on {context.config.node_name} does not know the task {name}", "upgrade it")
    return Operation(partial(functions[name], context))


async def run_task(config: Config, client: HttpClient, task_id: str) -> None:
    """Take the task, run it, and record its outcome. Raises TaskLost, ApiError."""
    runner = f"{config.node_name}-{os.urandom(4).hex()}"
    patch = {"data": {"runner": runner}}
    task = Task.parse(await client.patch(CONFIG_MAPS, tasks.PREFIX + task_id, patch, tasks.NAMESPACE))
    if task is None or task.has_ended:
        return
    context = Context(config, client, task, runner)
    state = context.state
    state.phase = "running"
    try:
        _require_current_group(context)
        await context.save()
        await _run_or_undo(context, operation_of(context))
        state.phase = "done"
    except Question as question:
        state.phase, state.error, state.hint = "failed", question.message, question.hint
        context.checkpoint.answer = question.answer
    except Refusal as refusal:
        state.phase, state.error, state.hint = "failed", refusal.message, refusal.hint
        for claim in task.request.claims if task.request.operation in FAILURE_REASONS else ():
            await context.record_event(claim, "Warning", FAILURE_REASONS[task.request.operation], refusal.message)
    state.progress, state.ended = "", time.time()
    await context.save()


def _require_current_group(context: Context) -> None:
    """Refuse a task that began before the cluster was last restored or recovered.

    After the cluster is restored from a snapshot, a task that ended long ago may look unfinished. Running it again
    could overwrite newer data.
    """
    record = group_record.read(context.config)
    group = record.group.id if record else ""
    if context.checkpoint.group is None:
        context.checkpoint.group = group
    if context.checkpoint.group != group:
        hint = "see `knarr volume list`, and run the command again if it is still wanted"
        raise Refusal(f"the {context.task.request} is from before the cluster was restored or recovered", hint)


async def _run_or_undo(context: Context, operation: Operation) -> None:
    """Run the operation. If it fails, undo it as far as the nodes respond, and raise Refusal."""
    try:
        if failure := context.checkpoint.failure:  # An earlier runner died while it was undoing the operation.
            raise Refusal(*failure)
        await _run_until_cancelled(context, operation)
    except Refusal as refusal:
        if operation.undo is not None and not context.checkpoint.must_finish:
            context.show("cleaning up")
            context.checkpoint.failure = [refusal.message, refusal.hint]
            await context.save()
            try:
                await _repeat_during_outage(context, operation.undo, UNDO_SECONDS_MAX)
            except Refusal as problem:
                context.say(f"warning: not everything was undone: {problem.message}; see `knarr volume list`")
        raise


async def _run_until_cancelled(context: Context, operation: Operation) -> None:
    if context.task.is_cancelled and context.is_cancellable:
        raise Refusal(f"the {context.task.request} was cancelled")
    working = asyncio.create_task(_repeat_during_outage(context, operation.run, OUTAGE_SECONDS_MAX))
    try:
        saved: object = None
        while not (await asyncio.wait([working], timeout=PROGRESS_SECONDS))[0]:
            with suppress(ApiError):  # The operation itself notices an outage.
                if (state := context.snapshot()) != saved:
                    config_map, saved = await context.save(), state
                else:
                    config_map = await context.read()
                if "cancel" in config_map["data"] and context.is_cancellable and not working.done():
                    raise Refusal(f"the {context.task.request} was cancelled")
        working.result()
    finally:
        working.cancel()
        await asyncio.wait([working])


async def _repeat_during_outage(context: Context, step: Callable[[], Awaitable[None]], seconds_max: float) -> None:
    """Retry `step` while a node or the API does not respond, and show the reason. Raises Refusal, TaskLost."""
    backoff = Backoff(*RETRY_SECONDS)
    failing_since = None
    context.is_last_attempt = False
    while True:
        began = time.monotonic()
        progress = context.state.progress
        try:
            await step()
            return
        except ResticError as error:
            raise Refusal(str(error), error.hint) from None
        except (NodeUnreachable, ApiError) as error:
            why = str(error) if isinstance(error, NodeUnreachable) else f"the API says: {error.message}"
            is_temporary = isinstance(error, NodeUnreachable | Conflict) or error.code not in (400, 403, 404, 422)
            if not context.checkpoint.must_finish and (context.is_last_attempt or not is_temporary):
                raise Refusal(why, "see `knarr status`, and run the command again") from None
        has_progressed = time.monotonic() - began > STEADY_SECONDS and context.state.progress != progress
        if failing_since is None or has_progressed:
            failing_since = time.monotonic()
            backoff.reset()
        context.is_last_attempt = time.monotonic() - failing_since > seconds_max
        context.show(f"waiting, because {why}")
        await asyncio.sleep(backoff.next())


async def main(data_dir: str, task_id: str) -> None:
    config, own = load(data_dir), asyncio.current_task()
    assert own is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, own.cancel)
    async with HttpClient(admin_connection(config), user_agent="knarr-volumes") as client:
        with suppress(TaskLost, NotFound, asyncio.CancelledError):
            await run_task(config, client, task_id)
