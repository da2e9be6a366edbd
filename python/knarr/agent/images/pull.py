"""Pulls images: pull policies, back-off, and credentials from pull secrets.

A registry is never asked for a name in the cluster's list of loaded images, because anybody may own that name there.

Source: Kubernetes, pkg/kubelet/images/image_manager.go.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from typing import Any

from knarr.client import ApiError
from knarr.conventions.loaded_images import COPY_FAILED, COPY_PENDING
from knarr.kits.shares import TENANT, FairSlots
from knarr.kits.text.image_references import is_reference

from ..errors import AgentError
from ..pods.podspec import POD_UID
from ..runtime import Image, Runtime, RuntimeCallError, SandboxSpec
from ..runtime.pull_watch import PullStalled
from .pull_records import PullRecords
from .pull_secrets import SecretLogin, TooManyLogins, credentials, registry_of
from .registries import Registries
from .rewritten_pulls import RewrittenPulls
lazy from .image_list import Entry
lazy from .pinned import PinnedImages
lazy from .sync import LoadedImages

log = logging.getLogger(__name__)

BACKOFF_FIRST, BACKOFF_LAST = 10.0, 300.0
PULLS_MAX, NAMESPACE_PULLS_MAX = 64, 16
SHOW_ERROR_SECONDS = 3.0
"""How long ErrImagePull is shown before it becomes ImagePullBackOff."""
COPY_POLL_SECONDS = 1.0

RecordEvent = Callable[[str, str, str], None]
"""Records an Event, given its type, reason and message."""


class ImageError(Exception):
    """The image is not available now. `retry_at` is a Unix time."""

    def __init__(self, reason: str, message: str, retry_at: float) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.retry_at = retry_at


def with_default_tag(image: str) -> str:
    """Add `:latest` to a name without a tag or digest. Raises ValueError for an invalid reference."""
    if not is_reference(image):
        raise ValueError(f'couldn\'t parse image name "{image}": invalid reference format{_lowercase_hint(image)}')
    if "@" in image or ":" in image.rsplit("/", 1)[-1]:
        return image
    return f"{image}:latest"


def _lowercase_hint(image: str) -> str:
    host, slash, rest = image.partition("/")
    has_host = host == "localhost" or "." in host or ":" in host or host != host.lower()
    repository = (rest if has_host else image) if slash else f"library/{image}"
    repository = repository.partition(":")[0]
    return f": repository name ({repository}) must be lowercase" if repository != repository.lower() else ""


def default_policy(image: str) -> str:
    try:
        return "Always" if with_default_tag(image).endswith(":latest") else "IfNotPresent"
    except ValueError:
        return "IfNotPresent"


PullKey = tuple[str, str, bool, tuple[tuple[str, str], ...]]
"""The namespace, the image, whether it may come from another node, and the user and password of each login."""


@dataclass
class _Pull:
    task: asyncio.Task[str]
    waiters: int = 0


@dataclass
class _Failure:
    delay: float
    retry_at: float
    error: str


class ImagePuller:
    """Pulls images for all pods. Concurrent pulls are combined if they have the same namespace, image and logins.
    The back-off is per pod and image."""

    def __init__(
        self,
        runtime: Runtime,
        clock: Callable[[], float] = time.time,
        registries: Registries | None = None,
        records: PullRecords | None = None,
        rewritten: RewrittenPulls | None = None,
        loaded: LoadedImages | None = None,
        pinned: PinnedImages | None = None,
    ) -> None:
        self._runtime = runtime
        self._clock = clock
        self._registries = registries
        self._records = records
        self._rewritten = rewritten
        self._loaded = loaded
        self._pinned = pinned
        self._pulls: dict[PullKey, _Pull] = {}
        self._slots = FairSlots(PULLS_MAX, NAMESPACE_PULLS_MAX)
        self._failed: dict[tuple[str, str], _Failure] = {}

    def forget(self, uid: str) -> None:
        self._failed = {key: pull for key, pull in self._failed.items() if key[0] != uid}

    async def ensure(
        self,
        uid: str,
        container: Mapping[str, Any],
        sandbox: SandboxSpec,
        secrets: Sequence[Mapping[str, Any] | None],
        record_event: RecordEvent,
    ) -> tuple[str, Image | None]:
        """Pull the image if necessary, and return its reference and its details. Raises ImageError."""

        def failure(reason: str, message: str, event_reason: str = "InspectFailed") -> ImageError:
            record_event("Warning", event_reason, message)
            return ImageError(reason, message, self._clock() + BACKOFF_FIRST)

        name = container.get("image", "")
        try:
            reference = with_default_tag(name)
        except ValueError as error:
            raise failure("InvalidImageName", f'Failed to apply default image tag "{name}": {error}') from None
        policy = container.get("imagePullPolicy") or default_policy(name)
        try:
            present = await self._runtime.image(reference)
            is_usable = (
                policy != "Always" and present is not None and await self._may_use(uid, reference, present, secrets)
            )
            entry = await self._loaded_entry(name, reference, is_usable)
            if entry is not None and (entry.digest or not is_usable):
                present, is_usable = await self._loaded_image(uid, name, entry), True
        except (RuntimeCallError, AgentError) as error:
            why = error.message if isinstance(error, AgentError) else error
            raise failure("ImageInspectError", f'Failed to inspect image "{name}": {why}') from None
        if is_usable and present is not None:
            message = f'Container image "{name}" already present on machine and can be accessed by the pod'
            record_event("Normal", "Pulled", message)
            return present.id, present
        if policy == "Never":
            message = f'Container image "{name}" is not present with pull policy of Never'
            raise failure("ErrImageNeverPull", message, "ErrImageNeverPull")
        return await self._pull(uid, name, reference, policy != "Always", sandbox, secrets, record_event)

    async def _loaded_entry(self, name: str, reference: str, is_usable: bool) -> Entry | None:
        """The image's entry in the list of loaded images. While the list cannot be read, a pod may only use a copy that
        the node has. Raises ImageError."""
        try:
            return None if self._loaded is None else await self._loaded.find(reference, is_current=not is_usable)
        except (ApiError, TimeoutError) as error:
            if is_usable:
                return None
            why = str(error) or "no master responds"
            message = f'Image "{name}" may be a loaded one, and the node has not read their list yet: {why}'
            raise ImageError(COPY_PENDING, message, self._clock() + COPY_POLL_SECONDS) from None

    async def _loaded_image(self, uid: str, name: str, entry: Entry) -> Image:
        """The node's copy of a loaded image. Raises ImageError, RuntimeCallError, AgentError."""
        assert self._loaded is not None
        is_here = await self._loaded.has(entry)
        image = await self._runtime.image(entry.name)
        if image is not None and is_here:
            return image
        shortfall = self._loaded.request(entry)
        # A container may restart with the version that it has run, so that a slow or failing copy does not stop it.
        if image is not None and "@" not in name:
            containers = await self._runtime.containers({POD_UID: uid})
            if any(each.image_ref in (image.id, *image.digests) for each in containers):
                return image
        message = f'The loaded image "{name}" is not on this node: {shortfall.reason}'
        if shortfall.is_hopeless:
            raise ImageError(COPY_FAILED, message, self._clock() + BACKOFF_FIRST)
        raise ImageError(COPY_PENDING, message, self._clock() + COPY_POLL_SECONDS)

    async def lacks_login(self, name: str, secrets: Sequence[Mapping[str, Any] | None]) -> bool:
        """Whether the image is private, and neither these Secrets nor the node has a login for its registry.

        An image is private if it was pulled with a pod's login.
        """
        image = await self._runtime.image(name)
        if image is None or self._records is None or self._records.is_public(image):
            return False
        if self._registries is not None and self._registries.login(registry_of(name)) is not None:
            return False
        with suppress(TooManyLogins):
            return not credentials(name, secrets)
        return False

    async def _may_use(
        self, uid: str, reference: str, image: Image, secrets: Sequence[Mapping[str, Any] | None]
    ) -> bool:
        if self._records is None or self._records.is_public(image):
            return True
        logins = []
        with suppress(TooManyLogins):  # The pull reports this error.
            logins = credentials(reference, secrets)
        return await self._records.permits(uid, reference, image, logins)

    async def _pull(
        self,
        uid: str,
        name: str,
        reference: str,
        may_copy: bool,
        sandbox: SandboxSpec,
        secrets: Sequence[Mapping[str, Any] | None],
        record_event: RecordEvent,
    ) -> tuple[str, Image | None]:
        now = self._clock()
        failed = self._failed.get((uid, reference))
        if failed is not None and now < failed.retry_at:
            message = f'Back-off pulling image "{name}"'
            record_event("Normal", "BackOff", message)
            raise ImageError("ImagePullBackOff", f"{message}: ErrImagePull: {failed.error}", failed.retry_at)
        record_event("Normal", "Pulling", f'Pulling image "{name}"')
        try:
            logins = credentials(reference, secrets)
            if self._registries is not None:
                await asyncio.to_thread(self._registries.refresh, registry_of(reference))
            used = await self._pull_shared(reference, may_copy, logins, sandbox)
        except (RuntimeCallError, TooManyLogins, OSError) as error:
            # The back-off is per pod, because pods may have different pull secrets.
            record_event("Warning", "Failed", f'Failed to pull image "{name}": {error}')
            delay = min(failed.delay * 2, BACKOFF_LAST) if failed is not None else BACKOFF_FIRST
            self._failed[uid, reference] = _Failure(delay, self._clock() + delay, str(error))
            raise ImageError("ErrImagePull", str(error), self._clock() + SHOW_ERROR_SECONDS) from None
        self._failed.pop((uid, reference), None)
        image = await self._runtime.image(reference)
        took = f"{self._clock() - now:.3f}s"
        size = image.size if image is not None else 0
        text = f'Successfully pulled image "{name}" in {took} ({took} including waiting). Image size: {size} bytes.'
        record_event("Normal", "Pulled", text)
        return image.id if image is not None else used, image

    async def _pull_shared(
        self, reference: str, may_copy: bool, logins: Sequence[SecretLogin], sandbox: SandboxSpec
    ) -> str:
        """Start a pull, or join an identical one. The pull is cancelled when the last pod stops waiting."""
        key = (TENANT.get(), reference, may_copy, tuple((login["username"], login["password"]) for login, _ in logins))
        if (pull := self._pulls.get(key)) is None:
            task = asyncio.create_task(self._pull_and_record(reference, may_copy, logins, sandbox))
            pull = self._pulls[key] = _Pull(task)
        pull.waiters += 1
        try:
            return await asyncio.shield(pull.task)
        finally:
            pull.waiters -= 1
            if not pull.waiters:
                del self._pulls[key]
                pull.task.cancel()

    async def _pull_and_record(
        self, reference: str, may_copy: bool, logins: Sequence[SecretLogin], sandbox: SandboxSpec
    ) -> str:
        records = self._records
        async with self._slots.hold(), records.private_pull(reference) if records and logins else nullcontext():
            try:
                pulled, used = await self._pull_with_logins(reference, logins, sandbox)
            except RuntimeCallError as error:
                if self._pinned is None or not may_copy:
                    raise
                pulled, used = await self._pinned.copy(reference, logins, error)
            if records is not None:
                await records.record(reference, pulled, used)
            return pulled

    async def _pull_with_logins(
        self, reference: str, logins: Sequence[SecretLogin], sandbox: SandboxSpec
    ) -> tuple[str, SecretLogin | None]:
        """Try the mirrors' logins, then the pod's logins, then the node's login.

        Returns the image, and the login that worked if it is one of the pod's. Raises the error of the last login.
        """
        if self._rewritten is not None and (pulled := await self._rewritten.pull(reference, sandbox)):
            return pulled, None
        for login in self._registries.mirror_logins(registry_of(reference)) if self._registries is not None else ():
            try:
                return await self._runtime.pull_image(reference, login, sandbox), None
            except PullStalled:  # Another login would not help, and its error would hide the stall.
                raise
            except RuntimeCallError as error:
                log.info("not pulled with a mirror's login", extra={"image": reference, "error": error})
        own = None if self._registries is None else self._registries.login(registry_of(reference))
        for each in logins:
            try:
                return await self._runtime.pull_image(reference, each.login, sandbox), each
            except RuntimeCallError as error:
                if isinstance(error, PullStalled) or (own is None and each is logins[-1]):
                    raise
        return await self._runtime.pull_image(reference, own, sandbox), None
