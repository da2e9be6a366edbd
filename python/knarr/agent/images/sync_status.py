"""Reports unfinished image transfers in a Node annotation, which `knarr image` reads.

    knarr.dev/image-transfers: {"docker.io/library/web:1": {"step": "unpacking", "seconds": 12, "error": ""}}

The annotation exists only while a transfer is slow or has failed.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from knarr.client import ApiError, Client
from knarr.client.resources import NODES
from knarr.kits.ticks import until_tick

log = logging.getLogger(__name__)

ANNOTATION = "knarr.dev/image-transfers"
REPORT_SECONDS = 3.0
ERROR_CHARACTERS_MAX = 500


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


class TransferReporter:
    """Publishes a node's transfers. Only one transfer runs at a time, and `step` describes what it is doing."""

    def __init__(self, client: Client, node: str) -> None:
        self._client = client
        self._node = node
        self._errors: dict[str, str] = {}
        self._attempt: tuple[str, float] | None = None
        self.step = ""

    @contextlib.contextmanager
    def attempt(self, name: str) -> Iterator[None]:
        self._attempt = (name, time.monotonic())
        self.step = ""
        try:
            yield
        finally:
            self._attempt = None

    def failed(self, name: str, error: str) -> None:
        self._errors[name] = error[:ERROR_CHARACTERS_MAX]

    def retain(self, names: Collection[str]) -> None:
        """Keep only the errors of the named images."""
        self._errors = {name: error for name, error in self._errors.items() if name in names}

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
        transfers = {name: Transfer(error=error) for name, error in self._errors.items()}
        if self._attempt is not None:
            name, began = self._attempt
            transfers[name] = Transfer(self.step, int(time.monotonic() - began), self._errors.get(name, ""))
        return json.dumps({name: each._asdict() for name, each in transfers.items()}) if transfers else None
