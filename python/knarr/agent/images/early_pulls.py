"""Pulls a release's images before its pods exist, and returns a report on each image; see conventions/image_reports.py.

The caller repeats its request until no image is `pulling`. A pull is cancelled once nobody asks for it.
"""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from knarr.conventions.image_reports import CONFIG_KEYS, ImageReport
from knarr.conventions.loaded_images import COPY_PENDING
from knarr.kits.shares import TENANT
from knarr.kits.system.paths import short_id
from knarr.kits.tasks import Backoff
from knarr.kits.text.image_references import full_name

from ..errors import AgentError
from ..runtime import Image, RuntimeCallError, SandboxSpec
from ..runtime.image_names import registry_digest
from .lazy_store import opened
from .pull import ImageError, ImagePuller
lazy from .store import ImageStore

WAIT_SECONDS: Final = 1.5
COPY_POLL_SECONDS: Final = 0.1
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
        With `awaitsCopies`, a loaded image that is on its way is `pulling`, and otherwise `absent`.
        Raises ValueError, LookupError.
        """
        request = json.loads(body)
        TENANT.set(namespace)
        tasks = [self._join(namespace, request, each) for each in request["containers"]]
        await asyncio.wait(tasks, timeout=WAIT_SECONDS)
        return [(each.result() if each.done() else ImageReport(self._node, "pulling"))._asdict() for each in tasks]

    def close(self) -> None:
        for key in list(self._pulls):
            self._abandon(key)

    def _join(
        self, namespace: str, request: Mapping[str, Any], container: Mapping[str, Any]
    ) -> asyncio.Task[ImageReport]:
        key = namespace, short_id(json.dumps([request["attempt"], container, request["secrets"]]))
        if (pull := self._pulls.get(key)) is not None:
            pull.timer.cancel()
            task = pull.task
        elif sum(each[0] == namespace for each in self._pulls) >= NAMESPACE_PULLS_MAX:
            raise ValueError("the namespace has asked for too many images")
        else:
            sandbox = SandboxSpec("release", namespace, key[1], 0)
            task = asyncio.create_task(
                self._pull(container, sandbox, request["secrets"], request.get("awaitsCopies", False))
            )
        self._pulls[key] = _Pull(task, asyncio.get_running_loop().call_later(ABANDONED_SECONDS, self._abandon, key))
        return task

    def _abandon(self, key: tuple[str, str]) -> None:
        pull = self._pulls.pop(key)
        pull.timer.cancel()
        pull.task.cancel()

    async def _pull(
        self,
        container: Mapping[str, Any],
        sandbox: SandboxSpec,
        secrets: Sequence[Mapping[str, Any]],
        awaits_copy: bool,
    ) -> ImageReport:
        try:
            image = await self._ensure(container, sandbox, secrets, awaits_copy)
        except ImageError as error:
            if error.reason == "ImageInspectError":
                return ImageReport(self._node, "unknown", error.message)
            is_absent = error.reason in ("ErrImageNeverPull", COPY_PENDING)
            return ImageReport(self._node, "absent" if is_absent else "failed", error.message)
        except RuntimeCallError as error:
            return ImageReport(self._node, "unknown", str(error))
        finally:
            self._puller.forget(sandbox.uid)
        if image is None:
            return ImageReport(self._node, "unknown", "its runtime does not list the image")
        return await self._describe(image, container["image"])

    async def _ensure(
        self,
        container: Mapping[str, Any],
        sandbox: SandboxSpec,
        secrets: Sequence[Mapping[str, Any]],
        awaits_copy: bool,
    ) -> Image | None:
        delays = Backoff(COPY_POLL_SECONDS, WAIT_SECONDS)
        while True:
            try:
                return (await self._puller.ensure(sandbox.uid, container, sandbox, secrets, lambda *_: None))[1]
            except ImageError as error:
                if error.reason != COPY_PENDING or not awaits_copy:
                    raise
            await asyncio.sleep(delays.next())

    async def _describe(self, image: Image, name: str) -> ImageReport:
        config, target = None, ""
        with suppress(AgentError):  # Only containerd and Docker show these. A release does not go on without `config`.
            async with opened(self._open_store) as store:
                whole = await store.image_config(image.id)
                config = {key: whole[key] for key in CONFIG_KEYS if whole.get(key)}
                target = "" if "@" in name else await store.pulled_digest(full_name(name))
        digest = registry_digest(image, name, target)
        return ImageReport(self._node, "present", id=image.id, digest=digest, config=config)
