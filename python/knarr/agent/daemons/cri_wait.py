"""Waits for a CRI runtime that is starting."""

from knarr.kits.deadline import Deadline
from knarr.kits.polling import Polls
from knarr.kits.system.process import Process

from ..errors import AgentError
from ..runtime import RuntimeCallError
from ..runtime.cri import CriRuntime

STALL_SECONDS = 180.0
"""How long a starting runtime may show no progress."""


async def wait_for_cri(endpoint: str, process: Process | None = None) -> None:
    """Wait until the runtime responds. Raises AgentError with the last error. If `process` is given, the wait ends
    when that process exits, and is extended while the process is busy."""
    runtime = CriRuntime(endpoint)
    deadline = Deadline(STALL_SECONDS, processes=lambda: [process])
    try:
        # Poll less often over time, to leave a slow host's CPU to the runtime.
        async for _ in Polls(deadline, lambda: min(0.02 + deadline.elapsed_seconds / 50, 1.0)):
            try:
                await runtime.info()
                return
            except RuntimeCallError as error:
                if error.code == "Unimplemented":
                    hint = 'for containerd, remove "cri" from disabled_plugins in its config.toml, and restart it'
                    raise AgentError(f"the runtime on {endpoint} does not serve CRI v1: {error}", hint) from None
                message = f"the runtime on {endpoint} does not respond: {error}"
            if process is not None and not process.alive():
                break
        raise AgentError(message, "start it, or see its log")
    finally:
        await runtime.close()
