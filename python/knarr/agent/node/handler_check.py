"""Finds out which of containerd's additional runtime handlers can start a pod."""

import asyncio
import logging
import math
import time
from dataclasses import dataclass, field
from typing import NamedTuple

from knarr.kits.system.paths import find_program

from ..daemons import drop_ins
from ..daemons.containerd import Containerd
from ..host.files import stamp
from ..runtime.trial import is_inconclusive

log = logging.getLogger(__name__)

RETRY_SECONDS = 600.0


class _Result(NamedTuple):
    inputs: object
    failure: str
    expires_at: float


@dataclass
class HandlerCheck:
    _results: dict[str, _Result] = field(default_factory=dict)

    def forget_failures(self) -> None:
        self._results = {name: result for name, result in self._results.items() if not result.failure}

    async def works(self, name: str, containerd: Containerd, has_worked: bool) -> bool:
        """Whether the handler starts pods. A change of programs or configuration clears the cached result."""
        configuration = containerd.configuration
        handler = drop_ins.handlers(configuration.active)[name]
        if handler["runtime_type"] != drop_ins.RUNC_TYPE:
            return True  # Skip the trial pod: it needs the host's network, which gVisor and Kata cannot use.
        stamps = await asyncio.to_thread(lambda: [stamp(find_program(each)) for each in drop_ins.programs(handler)])
        inputs, result = (configuration.applied_inputs, stamps), self._results.get(name)
        if result is None or result.inputs != inputs or result.expires_at <= time.monotonic():
            failure = await containerd.try_handler(name)
            if failure and has_worked and not is_inconclusive(failure):
                failure = await containerd.try_handler(name)
            if failure and (result is None or result.failure != failure):
                message = "a runtime could not be tried" if is_inconclusive(failure) else "a runtime cannot start pods"
                log.warning(message, extra={"handler": name, "reason": failure})
            expires_at = time.monotonic() + RETRY_SECONDS if failure else math.inf
            result = self._results[name] = _Result(inputs, failure, expires_at)
        return has_worked if is_inconclusive(result.failure) else not result.failure
