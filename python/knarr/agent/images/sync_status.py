"""Reports unfinished image transfers in a Node annotation, which `knarr image` reads.

    knarr.dev/image-transfers: {"docker.io/library/web:1": {"step": "unpacking", "seconds": 12, "error": ""}}

The annotation exists only while a transfer is slow or has failed.
"""

import asyncio
import contextlib
import json
import logging
import math
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, NamedTuple

from knarr.client import ApiError, Client
from knarr.client.resources import NODES
from knarr.kits.ticks import until_tick

log = logging.getLogger(__name__)

ANNOTATION = "knarr.dev/image-transfers"
REPORT_SECONDS = 3.0
ERROR_CHARACTERS_MAX = 500
LASTING_SECONDS = 30.0
"""After attempts have failed for this long, an image is not expected to come. The node still keeps trying."""


class Transfer(NamedTuple):
    """The progress of one image."""

    step: str = ""  # what the current attempt is doing
    seconds: int = 0  # the age of the current attempt
    error: str = ""  # why the last attempt failed


def transfers_of(node: Mapping[str, Any]) -> dict[str, Transfer]:
    """A Node's unfinished transfers by image name; none if its annotation is not valid."""
    text = (node["metadata"].get("annotations") or {}).get(ANNOTATION, "{}")
    try:
        return {
            name: Transfer(str(fields["step"]), int(fields["seconds"]), str(fields["error"]))
            for name, fields in json.loads(text).items()
        }
    except ValueError, LookupError, TypeError, AttributeError:
        return {}


class _Failure(NamedTuple):
    """The last error, and when the first and the last attempt of a series failed."""

    error: str
    first: float
    last: float


class TransferReporter:
    """Tracks and publishes a node's transfers."""

    def __init__(self, client: Client, node: str) -> None:
        self._client = client
        self._node = node
        self._failures: dict[str, _Failure] = {}
        self._attempts: dict[str, tuple[str, float]] = {}  # the step and the start

    @contextlib.contextmanager
    def attempt(self, *names: str) -> Iterator[Callable[[str], None]]:
        """Report an attempt to get an image with these names. Yields a function that sets the attempt's step."""
        began = time.monotonic()

        def set_step(step: str) -> None:
            self._attempts |= dict.fromkeys(names, (step, began))

        set_step("")
        try:
            yield set_step
        finally:
            for name in names:
                self._attempts.pop(name, None)

    def failed(self, name: str, error: str, *, may_last: bool = True) -> None:
        now, earlier = time.monotonic(), self._failures.get(name)
        first = min(now, earlier.first if earlier else now) if may_last else math.inf
        self._failures[name] = _Failure(error[:ERROR_CHARACTERS_MAX], first, now)

    def succeeded(self, name: str) -> None:
        self._failures.pop(name, None)

    def retain(self, names: Collection[str]) -> None:
        """Keep only the errors of the named images."""
        self._failures = {name: each for name, each in self._failures.items() if name in names}

    def lasting_error(self, name: str, *, since: float) -> str:
        """The error of an image whose attempts keep failing, the last one after `since`. Empty during an attempt."""
        failure = self._failures.get(name)
        if failure is None or name in self._attempts or failure.last < max(since, failure.first + LASTING_SECONDS):
            return ""
        return failure.error

    async def run(self) -> None:
        """Keep the annotation current until cancelled."""
        # Start with "" to force a first write, which removes any annotation that an earlier agent has left.
        published: str | None = ""
        while True:
            await asyncio.sleep(until_tick(REPORT_SECONDS))
            if (text := self._annotation_value()) == published:
                continue
            try:
                await self._client.patch(NODES, self._node, {"metadata": {"annotations": {ANNOTATION: text}}})
                published = text
            except ApiError as error:
                log.info("could not report image transfers", extra={"error": error})

    def _annotation_value(self) -> str | None:
        transfers = {name: Transfer(error=each.error) for name, each in self._failures.items()}
        for name, (step, began) in self._attempts.items():
            transfers[name] = Transfer(step, int(time.monotonic() - began), transfers.get(name, Transfer()).error)
        return json.dumps({name: each._asdict() for name, each in transfers.items()}) if transfers else None
