"""Starts a command's task, unless an equal task is already running. Shows the task's progress until it ends."""

import asyncio
import shutil
import sys
import time
from typing import Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Client
from knarr.client.resources import CONFIG_MAPS
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo
from knarr.volumes.master import tasks
from knarr.volumes.master.tasks import Request, Task

POLL_SECONDS: Final = 0.2
LOG_SECONDS: Final = 5.0  # Without a terminal, a line of progress is printed this often.
UNTAKEN_SECONDS: Final = 10.0
OVERDUE_SECONDS: Final = 45.0  # Even a busy master starts a task's process within this time.
_CLEAR_LINE: Final = "\r\x1b[K"


class _Progress:
    """A progress line on standard error. On a terminal, each update overwrites the line."""

    def __init__(self) -> None:
        self._is_terminal = sys.stderr.isatty()
        self._shown, self._shown_at = "", time.monotonic()

    def show(self, text: str) -> None:
        if text == self._shown:
            return
        if self._is_terminal:
            width = shutil.get_terminal_size().columns - 1
            echo(text[:width], err=True, nl=False, painter=lambda line, _: _CLEAR_LINE + line)
        elif text and time.monotonic() - self._shown_at >= LOG_SECONDS:
            echo(text, err=True)
        else:
            return
        self._shown, self._shown_at = text, time.monotonic()


async def run_to_end(client: Client, request: Request) -> Task:
    """Run a task, or follow an equal task that is under way. Returns it when it has ended, even if it failed."""
    task = next((each for each in await tasks.list_tasks(client) if _is_same(each, request)), None)
    if task is not None:
        echo(f"this {request.operation} is under way already; following it", err=True)
    return await follow(client, task or await tasks.create_task(client, request))


def _is_same(task: Task, request: Request) -> bool:
    """Whether a task does what a request asks for.

    The comparison ignores the user's answers to questions, and all claims of a restore except the first.
    """

    def essence(each: Request) -> tuple[object, ...]:
        options = {key: value for key, value in each.options.items() if value and key not in ("accept", "again")}
        return each.operation, each.claims[:1] if each.operation == "restore" else each.claims, options

    return essence(task.request) == essence(request) and not task.has_ended and not task.is_cancelled


async def follow(client: Client, task: Task) -> Task:
    progress, printed, began = _Progress(), 0, time.monotonic()
    try:
        while True:
            for message in task.state.messages[printed:]:
                progress.show("")
                echo(message, err=message.startswith("warning: "))
            printed = len(task.state.messages)
            if task.has_ended:
                return task
            await asyncio.sleep(POLL_SECONDS)
            try:
                task = Task.parse(await client.get(CONFIG_MAPS, task.name, tasks.NAMESPACE)) or task
                waited = time.monotonic() - began
                is_untaken = task.state.phase == "waiting" and waited > UNTAKEN_SECONDS
                text = await _why_waiting(client, task, waited) if is_untaken else task.state.progress
                progress.show(_with_claim_name(task.request, text))
            except NotFound:
                raise Refusal(
                    f"the outcome of the {task.request} is no longer known", "see `knarr volume list`"
                ) from None
            except ApiError as error:
                progress.show(f"the API does not respond; the work continues when it does ({error.message})")
                await asyncio.sleep(1.0)
    except asyncio.CancelledError:
        progress.show("")
        echo(f"\n{_advice_after_interrupt(task.request)}", err=True)
        raise
    finally:
        progress.show("")


def _with_claim_name(request: Request, text: str) -> str:
    """Put the claim's name into a message, because the restores of a lost host run side by side."""
    is_one_of_many = request.options.get("lost_host") and text and not text.startswith(request.claims[0])
    return f"{request.claims[0]}: {text}" if is_one_of_many else text


def _advice_after_interrupt(request: Request) -> str:
    cancel = f", and `knarr volume cancel {request.claims[0]}` ends it" if request.claims else ""
    if request.operation != "restore":
        return f"The {request} goes on. The same command follows it again{cancel}."
    return (
        f"The {request} goes on. `knarr volume list` shows its progress{cancel}.\n"
        "If it fails, `knarr volume list` and `knarr status` will say so."
    )


async def _why_waiting(client: Client, task: Task, seconds: float) -> str:
    for other in await tasks.list_tasks(client):
        if other.state.phase == "running" and set(other.request.claims) & set(task.request.claims):
            return f"waiting for the {other.request}: {other.state.progress}"
    if seconds < OVERDUE_SECONDS:
        return "waiting to begin"
    return "waiting for a master to begin; `knarr status` shows whether they work, and their versions"


def raise_if_failed(task: Task) -> None:
    if task.state.phase == "failed":
        raise Refusal(task.state.error, task.state.hint)
