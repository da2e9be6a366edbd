"""Asks the masters to remove unused loaded images when disk space is low, and decides whether evictions should wait.

A node never drops a loaded image by itself, because its copy may be the last. See `conventions/image_space.py`.
"""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from knarr.client import ApiError, Client
from knarr.client.resources import NODES
from knarr.conventions.image_space import REQUEST_LABEL, SpaceRequest, SpaceResponse
from knarr.kits.polling import Polls
from knarr.kits.tasks import TaskSet
from knarr.kits.text.byte_sizes import format_bytes

from ..node.pressure import Observation
from ..runtime import RuntimeCallError
from .garbage_collection import bytes_above_low_mark
lazy from ..node.status import NodeStatus
lazy from .sync import LoadedImages

log = logging.getLogger(__name__)

RESPONSE_SECONDS = 60.0
"""The masters may be down."""
REMOVAL_SECONDS = 300.0
"""A running transfer delays the removal."""
POLL_SECONDS = 0.05
REPEAT_SECONDS = 120.0
"""How often the node asks again during one shortage."""
SHORTAGE_END_SECONDS = 30.0
WAIT_FRACTION_MIN = 0.75
"""Waiting ends when the free space falls below this fraction of its earlier value, because something is filling the
disk.
"""
REQUEST_FRACTION_MIN = 0.01
"""The smallest request, as a fraction of the disk. A shortage of inodes does not say how many bytes have to go."""


class SpaceRequests:
    """Asks for space on the images' disk.

    measure(): the space on the images' disk. remove_garbage(): frees what can be pulled again.
    """

    def __init__(
        self,
        client: Client,
        node: NodeStatus,
        images: LoadedImages,
        *,
        measure: Callable[[], Observation],
        remove_garbage: Callable[[], Awaitable[object]],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._client = client
        self._node = node
        self._images = images
        self._measure = measure
        self._remove_garbage = remove_garbage
        self._clock = clock
        self._tasks = TaskSet("image-space")
        self._attempt: asyncio.Task[None] | None = None
        self._short_at = self._ended_at = -math.inf
        self._ended_revision = 0
        self._wait_floor = math.inf  # Eviction waits for `_attempt` while at least this many bytes are free.
        self._response = SpaceResponse()

    async def close(self) -> None:
        await self._tasks.close()

    def describe_unused(self) -> str:
        """The size of the unused images that the masters have kept, or "" if there are none or the figure is
        outdated.
        """
        is_current = self._response.revision == self._images.revision
        return format_bytes(self._response.size) if is_current and self._response.size else ""

    def reclaim(self, is_short: Callable[[], bool]) -> bool:
        """Ask the masters to remove enough images to end the shortage.

        Returns whether the caller should wait for the removal before it evicts pods or empties the volume bin.
        """
        now = self._clock()
        is_new = now - self._short_at > SHORTAGE_END_SECONDS or self._images.revision != self._ended_revision
        self._short_at = now
        if self._attempt is None or self._attempt.done():
            if not (is_new or now - self._ended_at >= REPEAT_SECONDS) or not self._images.has_any():
                return False
            self._wait_floor = self._measure().available * WAIT_FRACTION_MIN if is_new else math.inf
            self._attempt = self._tasks.spawn(self._try_to_free(is_short), "request")
        return self._measure().available >= self._wait_floor

    async def _try_to_free(self, is_short: Callable[[], bool]) -> None:
        try:
            with suppress(RuntimeCallError):  # A full disk may be why the runtime fails.
                await self._remove_garbage()
            await _wait_until(lambda: self._images.revision > 0, RESPONSE_SECONDS)
            needs_space = is_short()
            while needs_space and await self._request_removal():
                needs_space = is_short() or bytes_above_low_mark(self._measure()) > 0
        except (ApiError, OSError) as error:  # This includes the timeouts.
            log.warning("could not have unused loaded images removed", extra={"error": str(error) or "timed out"})
        finally:
            self._ended_at = self._short_at = self._clock()
            self._ended_revision = self._images.revision

    async def _request_removal(self) -> bool:
        """Ask for loaded images to be removed.

        Waits until this node has applied the removals. Returns whether the cluster's list of images has changed.
        """
        disk = self._measure()
        size = max(bytes_above_low_mark(disk), math.ceil(disk.capacity * REQUEST_FRACTION_MIN))
        request = SpaceRequest(size, self._images.revision)
        name = self._node.node["metadata"]["name"]
        patch = {"metadata": {"labels": {REQUEST_LABEL: request.text()}}}
        async with asyncio.timeout(RESPONSE_SECONDS):
            self._node.on_update(await self._client.patch(NODES, name, patch))
        await _wait_until(lambda: SpaceRequest.of(self._node.node) is None, RESPONSE_SECONDS)
        response = self._response = SpaceResponse.of(self._node.node)
        await _wait_until(lambda: self._images.revision >= response.revision, REMOVAL_SECONDS)
        self._node.request_update()
        return response.revision > request.revision


async def _wait_until(is_met: Callable[[], bool], seconds: float) -> None:
    """Poll until `is_met` returns True. Raises TimeoutError after `seconds`."""
    async for _ in Polls(seconds, POLL_SECONDS):
        if is_met():
            return
    raise TimeoutError
