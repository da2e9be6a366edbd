"""Reads the runtime's status and images for the Node, and tells a slow runtime from one that is down."""

import logging
from collections.abc import Callable, Sequence
from typing import NamedTuple

from knarr.kits.patience import patient_timeout

from ..runtime import Image, Runtime, RuntimeCallError, RuntimeInfo

log = logging.getLogger(__name__)

RUNTIME_SECONDS = 30.0
"""A runtime that responds to no call for this long is down."""


class RuntimeStatus(NamedTuple):
    info: RuntimeInfo
    images: Sequence[Image]


class RuntimeStatusReader:
    """Reads the runtime's status.

    `responses` returns the number of the agent's calls to which the runtime has responded.
    """

    def __init__(self, responses: Callable[[], int]) -> None:
        self._responses = responses
        self._last: RuntimeStatus | None = None

    async def read(self, runtime: Runtime) -> RuntimeStatus:
        """Return the status, or the last one if the runtime is only slow. Raises RuntimeCallError if it is down."""
        info, responses = None, self._responses()
        try:
            async with patient_timeout(RUNTIME_SECONDS, "the runtime's status"):
                info = await runtime.info()
                self._last = RuntimeStatus(info, await runtime.images())
                return self._last
        except TimeoutError:
            error = RuntimeCallError(f"no response within {RUNTIME_SECONDS:g} s", timed_out=True)
        except RuntimeCallError as failure:
            error = failure
        if error.timed_out and info is not None:
            self._last = RuntimeStatus(info, self._last.images if self._last else ())
        elif not error.timed_out or self._responses() == responses:
            self._last = None
        if self._last is None:
            raise error
        log.warning("the runtime is slow but responds, so its last status is kept", extra={"error": error})
        return self._last
