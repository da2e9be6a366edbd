"""Pulls a release's images before its pods exist, and returns a report on each image; see conventions/image_reports.py.

The caller repeats its request until no image is `pulling`. A pull is cancelled once nobody asks for it.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from knarr.conventions.image_reports import CONFIG_KEYS, ImageReport
from knarr.kits.shares import TENANT
from knarr.kits.system.paths import short_id

from ..errors import AgentError
from ..runtime import RuntimeCallError, SandboxSpec
from ..runtime.image_names import digest_name
from .pull import ImageError, ImagePuller

if TYPE_CHECKING:
    from .store import ImageStore

WAIT_SECONDS: Final = 1.5
ABANDONED_SECONDS: Final = 30.0
NAMESPACE_PULLS_MAX: Final = 512  # A finished pull counts until the caller stops asking about it.


@dataclass
class _Pull:
    task: asyncio.Task[ImageReport]
    timer: asyncio.TimerHandle


class EarlyPulls:
    def __init__(self, node: str, puller: ImagePuller, open_store: Callable[[], ImageStore]) -> None:
        self._node = node
        self._puller = puller
        self._open_store = open_store
        self._pulls: dict[tuple[str, str], _Pull] = {}

    async def report(self, namespace: str, body: bytes) -> list[dict[str, Any]]:
        """A report for each of the body's `containers`.

        The body also has the pod's pull `secrets`, and an `attempt` that is the same in each repetition of the request.
        Raises ValueError, LookupError.
        """
        request = json.loads(body)
        TENANT.set(namespace)
        tasks = [self._join(namespace, request["attempt"], each, request["secrets"]) for each in request["containers"]]
        await asyncio.wait(tasks, timeout=WAIT_SECONDS)
        return [(each.result() if each.done() else ImageReport(self._node, "pulling"))._asdict() for each in tasks]

    def close(self) -> None:
        for key in list(self._pulls):
            self._abandon(key)

    def _join(
        self, namespace: str, attempt: str, container: Mapping[str, Any], secrets: Sequence[Mapping[str, Any]]
    ) -> asyncio.Task[ImageReport]:
        key = namespace, short_id(json.dumps([attempt, container, secrets]))
        if (pull := self._pulls.get(key)) is not None:
            pull.timer.cancel()
            task = pull.task
        elif sum(each[0] == namespace for each in self._pulls) >= NAMESPACE_PULLS_MAX:
            raise ValueError("the namespace has asked for too many images")
        else:
            sandbox = SandboxSpec("release", namespace, key[1], 0)
            task = asyncio.create_task(self._pull(container, sandbox, secrets))
        self._pulls[key] = _Pull(task, asyncio.get_running_loop().call_later(ABANDONED_SECONDS, self._abandon, key))
        return task

    def _abandon(self, key: tuple[str, str]) -> None:
        pull = self._pulls.pop(key)
        pull.timer.cancel()
        pull.task.cancel()

    async def _pull(
        self, container: Mapping[str, Any], sandbox: SandboxSpec, secrets: Sequence[Mapping[str, Any]]
    ) -> ImageReport:
        try:
            _, image = await self._puller.ensure(sandbox.uid, container, sandbox, secrets, lambda *_: None)
        except ImageError as error:
            if error.reason == "ImageInspectError":
                return ImageReport(self._node, "unknown", error.message)
            return ImageReport(self._node, "absent" if error.reason == "ErrImageNeverPull" else "failed", error.message)
        except RuntimeCallError as error:
            return ImageReport(self._node, "unknown", str(error))
        finally:
            self._puller.forget(sandbox.uid)
        if image is None:
            return ImageReport(self._node, "unknown", "its runtime does not list the image")
        digest = digest_name(image, container["image"]).partition("@")[2]
        return ImageReport(self._node, "present", id=image.id, digest=digest, config=await self._config(image.id))

    async def _config(self, image_id: str) -> dict[str, Any] | None:
        with suppress(AgentError):  # Only containerd and Docker show an image's configuration.
            store = self._open_store()
            try:
                config = await store.image_config(image_id)
            finally:
                await store.close()
            return {key: config[key] for key in CONFIG_KEYS if config.get(key)}
        return None
