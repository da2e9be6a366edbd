"""Waits for a CRI runtime that is starting."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from .errors import AgentError
from .runtime import RuntimeCallError
from .runtime.cri import CriRuntime

STALL_SECONDS = 180.0
"""How long a starting runtime may show no progress."""
START_SECONDS_MAX = 1800.0


async def wait_for_cri(
    endpoint: str, alive: Callable[[], bool] = lambda: True, progress: Callable[[], object] = lambda: None
) -> None:
    """Return once the runtime responds. Raises AgentError with the last error.

    alive(): False once its process has ended. progress(): a value that changes while it is working.
    """
    runtime = CriRuntime(endpoint)
    began = changed_at = time.monotonic()
    seen = progress()
    try:
        while True:
            try:
                await runtime.info()
                return
            except RuntimeCallError as error:
                if "Unimplemented" in str(error):
                    hint = 'for containerd, remove "cri" from disabled_plugins in its config.toml, and restart it'
                    raise AgentError(f"the runtime on {endpoint} does not serve CRI v1: {error}", hint) from None
                now = time.monotonic()
                if seen != (seen := progress()):
                    changed_at = now
                if not alive() or now - changed_at > STALL_SECONDS or now - began > START_SECONDS_MAX:
                    message = f"the runtime on {endpoint} does not respond: {error}"
                    raise AgentError(message, "start it, or see its log") from None
            # Ask less often as time passes: a slow host needs its processor for the runtime.
            await asyncio.sleep(min(0.02 + (now - began) / 50, 1.0))
    finally:
        await runtime.close()
