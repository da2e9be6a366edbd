"""Remembers which logins have pulled an image, so that a pod without such a login cannot use the node's copy.

    pulling-REPOSITORY-RANDOM   a pull with a pod's Secret has begun; lists the images that were public before it
    pulled-IMAGE                the image is private; lists its grants

An image without a record is public: it was loaded, built, or pulled without a Secret. While a pull is unfinished, all
new images of its repository are private. A file's mere existence restricts access, and its content can only grant
access. So neither a crash nor a damaged file makes an image public.
Source: Kubernetes, pkg/kubelet/images/pullmanager.
"""

import asyncio
import hashlib
import json
import logging
import math
import secrets
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from knarr.kits.system.paths import make_directory, write_atomic
from knarr.kits.system.presence import glob

from ..pods.podspec import POD_UID
from ..runtime import Image, Runtime, RuntimeCallError
from ..runtime.disk import read_state
from ..runtime.image_names import repository_of
from .pull_secrets import SecretLogin

log = logging.getLogger(__name__)

GRANTS_MAX = 1000
"""An image keeps its newest grants. A pod whose grant was dropped has to pull again."""
ABANDONED_SECONDS = 60.0
"""How long a runtime may continue a pull after its caller has gone."""


def _digest(*parts: str) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()


def _grants(reference: str, used: SecretLogin | None) -> list[str]:
    """Return the digests that grant access to an image from this repository.

    One digest admits pods with the same login. Another admits pods with the same Secret, even after the Secret's
    password has changed. A pull without a Secret grants access to all pods.
    """
    repository = repository_of(reference)
    if used is None:
        return [_digest(repository)]
    login = _digest(repository, used.login["username"], used.login["password"])
    return [login, _digest(repository, used.secret_uid)] if used.secret_uid else [login]


@dataclass
class _UnfinishedPull:
    repository: str  # a digest of the repository's name
    public: Collection[str]  # image ids
    abandoned_at: float = math.inf

    def may_have_fetched(self, image: Image) -> bool:
        names = (*image.tags, *image.digests)  # A runtime may store an image before it names it.
        is_named_alike = not names or any(_digest(repository_of(name)) == self.repository for name in names)
        return is_named_alike and image.id not in self.public


class PullRecords:
    """The records in a directory. loaded: returns the ids of the images that were loaded into the cluster."""

    def __init__(self, directory: Path, runtime: Runtime, loaded: Callable[[], Collection[str]]) -> None:
        self._directory = directory
        self._runtime = runtime
        self._loaded = loaded
        self._writing = asyncio.Lock()
        self._records = {path.name.partition("-")[2]: _read_list(path) for path in glob(directory, "pulled-*")}
        self._pulls = {
            path: _UnfinishedPull(path.name.split("-")[1], set(_read_list(path)), time.monotonic())
            for path in glob(directory, "pulling-*")
        }

    def is_public(self, image: Image) -> bool:
        return image.id not in self._records and not any(p.may_have_fetched(image) for p in self._pulls.values())

    def is_granted(self, reference: str, image: Image) -> bool:
        """Whether any pod may use the image under this name."""
        return self.is_public(image) or _digest(repository_of(reference)) in self._records.get(image.id, ())

    def is_granted_to_secret(self, reference: str, image: Image, secret_uid: str) -> bool:
        return _digest(repository_of(reference), secret_uid) in self._records.get(image.id, ())

    async def permits(self, pod_uid: str, reference: str, image: Image, logins: Sequence[SecretLogin]) -> bool:
        """Whether a pod may use a private image without pulling it. Raises RuntimeCallError."""
        granted = set(self._records.get(image.id, ()))
        for login in (None, *logins):
            if not granted.isdisjoint(grants := _grants(reference, login)):
                if not granted.issuperset(grants[1:]):  # The login matches, but comes from a new Secret.
                    with suppress(OSError):  # If the write fails, the pod's login still matches the record.
                        await self._add_grants(image.id, grants[1:])
                return True
        if image.id in self._loaded():
            return True
        # A pod that has already run the image may reuse it, even if the Secret is gone or the registry is down.
        containers = await self._runtime.containers({POD_UID: pod_uid})
        return any(container.image_ref in (image.id, *image.digests) for container in containers)

    @asynccontextmanager
    async def private_pull(self, reference: str) -> AsyncIterator[None]:
        """Treat the images that are pulled inside the block as private, until the block calls `record`.
        Raises OSError, RuntimeCallError."""
        public = {image.id for image in await self._runtime.images() if self.is_public(image)}
        pull = _UnfinishedPull(_digest(repository_of(reference)), public)
        path = self._directory / f"pulling-{pull.repository}-{secrets.token_hex(8)}"
        self._pulls[path] = pull
        try:
            await asyncio.to_thread(_write_list, path, public)
            yield
        except RuntimeCallError:
            with suppress(OSError, RuntimeCallError):  # `prune` retries.
                await self._close_failed_pull(path, await self._runtime.images())
            raise
        else:
            self._remove_pull(path)
        finally:
            pull.abandoned_at = time.monotonic()

    async def record(self, reference: str, pulled: str, used: SecretLogin | None) -> None:
        """Record a successful pull. A public image stays public. Raises OSError, RuntimeCallError."""
        if not self._records and not self._pulls:
            return
        if (image := await self._runtime.image(pulled)) is None:
            raise RuntimeCallError(f"the runtime has pulled {reference}, but does not have it")
        if image.id in self._records or any(image.id not in pull.public for pull in self._pulls.values()):
            await self._add_grants(image.id, _grants(reference, used))

    async def prune(self, images: Sequence[Image]) -> None:
        """Close abandoned pulls, and drop the records of removed images. Raises RuntimeCallError."""
        try:
            for path, pull in list(self._pulls.items()):
                if pull.abandoned_at + ABANDONED_SECONDS <= time.monotonic():
                    await self._close_failed_pull(path, images)
            for image_id in self._records.keys() - {image.id for image in images}:
                async with self._writing:
                    # Check again, because the image may have been pulled after `images` was listed.
                    if await self._runtime.image(image_id) is None:
                        (self._directory / f"pulled-{image_id}").unlink(missing_ok=True)
                        del self._records[image_id]
        except OSError as error:
            log.warning("could not prune the records of image pulls", extra={"error": error})

    async def _close_failed_pull(self, path: Path, images: Sequence[Image]) -> None:
        for image in filter(self._pulls[path].may_have_fetched, images):
            await self._add_grants(image.id, ())
        self._remove_pull(path)

    def _remove_pull(self, path: Path) -> None:
        path.unlink(missing_ok=True)
        del self._pulls[path]

    async def _add_grants(self, image_id: str, grants: Iterable[str]) -> None:
        async with self._writing:
            merged = list(dict.fromkeys((*self._records.get(image_id, ()), *grants)))[-GRANTS_MAX:]
            if merged != self._records.get(image_id):
                await asyncio.to_thread(_write_list, self._directory / f"pulled-{image_id}", merged)
                self._records[image_id] = merged


def _read_list(path: Path) -> list[str]:
    with suppress(OSError):
        if isinstance(state := read_state(path), list):
            return [str(each) for each in state]
    log.warning("a record of an image pull is damaged, so pods must pull the image again", extra={"path": path})
    return []


def _write_list(path: Path, items: Iterable[str]) -> None:
    make_directory(path.parent, 0o700)
    write_atomic(path, json.dumps(list(items)).encode(), 0o600)
