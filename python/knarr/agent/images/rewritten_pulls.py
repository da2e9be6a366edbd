"""Pulls from mirrors that have an image under another repository name. containerd cannot rename a repository, so
the image is pulled under an alias, and then gets the name that the pod asked for."""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from weakref import WeakValueDictionary

from knarr.containerd import full_name

from ..config import AgentConfig
from ..errors import AgentError
from ..runtime import Image, ImagePullError, Runtime, RuntimeCallError, SandboxSpec
from ..runtime.image_names import repository_of
from ..runtime.pull_watch import PullStalled
from . import lazy_store
from .registries import Registries
lazy from .store import ImageStore

log = logging.getLogger(__name__)

NAME_SECONDS = (0.0, 0.01, 0.05, 0.2, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0)
"""The delays between checks for a new name, which the CRI learns from an event of containerd."""


class RewrittenPulls:
    def __init__(self, runtime: Runtime, registries: Registries, open_store: Callable[[], ImageStore]) -> None:
        self._runtime = runtime
        self._registries = registries
        self._open_store = open_store
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @staticmethod
    def of(config: AgentConfig, runtime: Runtime, registries: Registries) -> RewrittenPulls:
        return RewrittenPulls(runtime, registries, partial(lazy_store.open_store, config))

    async def pull(self, reference: str, sandbox: SandboxSpec) -> str | None:
        """Pull from the mirrors that have rewrite rules. Returns the image's id, or None if none of them has the image.
        Raises RuntimeCallError."""
        name = full_name(reference)
        for alias, login in self._registries.aliases(name):
            # Lock the repository, because a concurrent pull of another tag would remove the alias's digest.
            async with self._locks.setdefault(repository_of(alias), asyncio.Lock()):
                try:
                    await self._runtime.pull_image(alias, login, sandbox)
                except PullStalled:
                    raise
                except RuntimeCallError as error:
                    log.info("not pulled from a mirror", extra={"image": reference, "error": error})
                    continue
                return await self._rename(alias, name)
        return None

    async def _rename(self, alias: str, name: str) -> str:
        image = await self._runtime.image(alias)
        if image is None:
            raise ImagePullError(f"a mirror has sent {name}, but the runtime does not have it")
        old, new = repository_of(alias), repository_of(name)
        digests = [each for each in image.digests if repository_of(each) == old]
        # Rename the alias after the digests, because the loop below waits only for the alias's new name.
        pulled = digests if "@" in alias else [*digests, alias]
        try:
            async with lazy_store.opened(self._open_store) as store:
                for each in pulled:
                    await store.tag(each, new + each.removeprefix(old))
                    await store.remove(each)
        except AgentError as error:
            raise ImagePullError(error.message) from None
        return (await listed_image(self._runtime, name, image.id)).id


async def listed_image(runtime: Runtime, name: str, image_id: str = "") -> Image:
    """Wait until the runtime knows a name that was just set in its store. Raises RuntimeCallError."""
    for seconds in NAME_SECONDS:
        await asyncio.sleep(seconds)
        image = await runtime.image(name)
        if image is not None and image_id in ("", image.id):
            return image
    raise ImagePullError(f"{name} has arrived, but the runtime does not list it")
