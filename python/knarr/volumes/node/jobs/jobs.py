"""Runs the jobs that a master asks for: `POST /volumeJobs/NAME`, with the job's arguments as JSON.

A job ends when its master disconnects. If the master is only slow, the job waits.
"""

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, Final

from knarr.kits.restic import ResticError
from knarr.volumes.disk.local_volumes import VolumeUnavailable
from knarr.volumes.node.jobs import fetch, switch, transfer
from knarr.volumes.node.jobs.backup import VolumeBackup
from knarr.volumes.node.jobs.job import Job, JobError
from knarr.volumes.node.jobs.node import Node

log = logging.getLogger(__name__)

HEARTBEAT_SECONDS: Final = 5.0
MESSAGE_CHARACTERS_MAX: Final = 500
JOBS: Final[Mapping[str, Callable[[Node, Job[Any]], Awaitable[object]]]] = {
    "backup": lambda node, job: VolumeBackup(node, job).run(),
    "fetch": fetch.fetch,
    "sparse": fetch.sparse,
    "prepare": transfer.prepare,
    "backdated": transfer.find_backdated,
    "send": transfer.send,
    "receive": transfer.receive,
    "users": switch.users,
    "hold": switch.hold,
    "release": switch.release,
    "retire": switch.retire,
    "install": switch.install,
    "purge": switch.purge,
}
_LONG_JOBS: Final = ("backup", "fetch", "receive")


class VolumeJobs:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._channel_urls: dict[str, str] = {}
        self._long_jobs: dict[str, asyncio.Task[None]] = {}  # by the volume or entry that they work on

    def channel_url(self, secret: str) -> str:
        """The local URL where a job accepts the channel that `secret` identifies. Raises LookupError."""
        if secret not in self._channel_urls:
            raise LookupError("no job waits for this channel")
        return self._channel_urls[secret]

    def start(self, name: str, body: bytes) -> AsyncIterator[bytes]:
        """Start a job, and return the lines of its response. Raises LookupError, ValueError."""
        if name not in JOBS:
            raise LookupError(f"this agent has no job {name}")
        request = json.loads(body)
        if not isinstance(request, dict) or not all(map(_is_plain_name, _names_in(request))):
            raise ValueError("the request names no volume")
        return self._stream(name, Job(request, self._channel_urls))

    async def _stream(self, name: str, job: Job[Any]) -> AsyncIterator[bytes]:
        running = asyncio.create_task(self._run(name, job))
        try:
            while True:
                try:
                    async with asyncio.timeout(HEARTBEAT_SECONDS):
                        message = await job.messages.get()
                except TimeoutError:
                    if running.done():
                        return
                    message = {}
                yield json.dumps(message).encode() + b"\n"
                if message.keys() & {"result", "error"}:
                    return
        finally:
            running.cancel()
            await asyncio.wait([running])

    async def _run(self, name: str, job: Job[Any]) -> None:
        names = _names_in(job.request) if name in _LONG_JOBS else []
        try:
            await self._take_over(names)
            job.messages.put_nowait({"result": await JOBS[name](self._node, job)})
        except (JobError, ResticError) as error:
            job.messages.put_nowait({"error": _for_terminal(str(error)), "hint": error.hint})
        except OSError as error:
            message, hint = (error.problem, error.cure) if isinstance(error, VolumeUnavailable) else (str(error), "")
            job.messages.put_nowait({"error": _for_terminal(f"on node {self._node.name}: {message}"), "hint": hint})
        except Exception as error:
            log.exception("a job on a volume failed", extra={"job": name})
            job.messages.put_nowait({"error": f"on node {self._node.name}: {error!r}", "hint": "see the agent's log"})
        finally:
            for each in names:
                if self._long_jobs.get(each) is asyncio.current_task():
                    del self._long_jobs[each]

    async def _take_over(self, names: list[str]) -> None:
        """End the earlier jobs on the same data. Their master has gone, although its connection may still seem open."""
        own = asyncio.current_task()
        assert own is not None
        earlier = {self._long_jobs[name] for name in names if name in self._long_jobs}
        self._long_jobs |= dict.fromkeys(names, own)
        for task in earlier:
            task.cancel()
        if earlier:
            await asyncio.wait(earlier)


def _for_terminal(message: str) -> str:
    """Make a message safe to print, because it may contain a pod's output or file names.

    A long message is cut in the middle, because the reason for a failure is at the end.
    """
    if len(message) > MESSAGE_CHARACTERS_MAX:
        message = f"{message[: MESSAGE_CHARACTERS_MAX // 2]} ... {message[-MESSAGE_CHARACTERS_MAX // 2 :]}"
    return "".join(each if each.isprintable() else " " for each in message)


def _names_in(request: Mapping[str, Any]) -> list[str]:
    single = [request[key] for key in ("volume", "source", "entry", "scratch", "replaced") if key in request]
    return [*single, *(each["name"] for each in request.get("volumes", ()))]


def _is_plain_name(name: object) -> bool:
    return isinstance(name, str) and bool(name) and not name.startswith(".") and not {"/", "\0"} & set(name)
