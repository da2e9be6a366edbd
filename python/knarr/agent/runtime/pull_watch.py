"""Ends a pull that makes no progress.

Runtimes report downloads only in steps of up to 1 MiB, which can take very long on a slow link. So before it ends a
pull, this module asks the kernel whether the runtime's connections still receive data.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr.kits.text.human_time import duration

from ..host import tcp_connections
from ..host.files import read_or_empty
from . import ImagePullError, RuntimeCallError

log = logging.getLogger(__name__)

POLL_SECONDS = 20.0
STALL_POLLS = 9
"""Three minutes. containerd 1.7 and later end a pull after five, but without saying why."""
IDLE_POLLS_MAX = 720
"""Four hours. After that long without progress, a pull no longer counts as unpacking."""


class PullStalled(ImagePullError):
    """The pull was ended, because it made no progress."""


@dataclass(frozen=True)
class Progress:
    """What a runtime reports about a pull."""

    own: object = None  # changes when the pull advances
    others: object = None  # changes when other pulls advance
    is_unpacking: bool | None = False  # None if the runtime does not report this


def is_stalled(progress: Progress, others_advance: bool, silent_seconds: Sequence[float], limit_seconds: float) -> bool:
    """Whether a pull has really stalled, given that it has reported no progress for `limit_seconds`.

    silent_seconds: how long each of the runtime's connections has been silent. They may belong to any pull.
    """
    has_silent = any(seconds >= limit_seconds for seconds in silent_seconds)
    has_active = any(seconds < limit_seconds for seconds in silent_seconds)
    if progress.is_unpacking:
        return False
    if has_active:
        return has_silent and others_advance
    return has_silent or progress.is_unpacking is not None


async def watch_pull[T](
    pull: Coroutine[Any, Any, T], read_progress: Callable[[], Awaitable[Progress]], socket_path: str
) -> T:
    """Run a pull of the runtime at `socket_path`. If it stalls, cancel it and raise PullStalled."""
    task = asyncio.create_task(pull)
    before, idle_polls, others_idle_polls = Progress(), 0, STALL_POLLS
    try:
        while (await asyncio.wait([task], timeout=POLL_SECONDS))[1]:
            try:
                progress = await read_progress()
            except RuntimeCallError as error:  # A busy runtime's error says nothing about the download.
                log.info("the progress of a pull is unknown", extra={"error": error})
                continue
            idle_polls = idle_polls + 1 if progress.own == before.own else 0
            others_idle_polls = others_idle_polls + 1 if progress.others == before.others else 0
            before = progress
            if idle_polls < STALL_POLLS:
                continue
            silent = await asyncio.to_thread(_silent_seconds, socket_path)
            # Subtract one poll, because a connection may have been opened a little after the last progress.
            limit = (STALL_POLLS - 1) * POLL_SECONDS
            if idle_polls >= IDLE_POLLS_MAX:
                progress = Progress(is_unpacking=False)
            if is_stalled(progress, others_idle_polls < STALL_POLLS, silent, limit) and not task.done():
                text = f"the download made no progress for {duration(idle_polls * POLL_SECONDS)}, and will be repeated"
                raise PullStalled(text)
        return task.result()
    finally:
        task.cancel()


def _silent_seconds(socket_path: str) -> list[float]:
    try:
        pid = tcp_connections.listener_pid(socket_path)
        if pid == 1:  # systemd opened the socket on Docker's behalf, so get Docker's pid from its pid file.
            pid = int(read_or_empty(Path(socket_path).with_suffix(".pid")))
        return tcp_connections.silent_seconds(pid)
    except (OSError, ValueError) as error:
        log.info("the connections of the runtime are unknown", extra={"error": error})
        return []
