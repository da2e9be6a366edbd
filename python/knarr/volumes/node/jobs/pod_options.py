"""Reads the annotations that control the backup of a pod's volumes, and runs the pod's backup hook."""

import json
from typing import Final

from knarr import values
from knarr.agent.pods.podspec import every_container
from knarr.agent.pods.probing.probe_requests import exec_output
from knarr.agent.pods.worker import PodWorker
from knarr.agent.runtime import ContainerState, Runtime, RuntimeCallError
from knarr.volumes.node.jobs.job import JobError

HOOK: Final = "knarr.dev/backup-hook"
HOOK_CONTAINER: Final = "knarr.dev/backup-hook-container"
FREEZE_LIMIT: Final = "knarr.dev/backup-freeze-limit"
FREEZE_SECONDS_DEFAULT: Final = 60.0
HOOK_SECONDS_MAX: Final = 3600


def freeze_limit(worker: PodWorker) -> float:
    """How long the pod may be frozen, in seconds. Raises JobError."""
    text = _annotation(worker, FREEZE_LIMIT)
    try:
        if (seconds := values.duration_seconds(text) if text else FREEZE_SECONDS_DEFAULT) >= 0:
            return seconds
    except ValueError:
        pass
    raise JobError(f"the annotation {FREEZE_LIMIT} of pod {worker.name} is not a duration", "use one such as 5m")


def has_hook(worker: PodWorker) -> bool:
    return bool(_annotation(worker, HOOK)) and worker.is_running()


async def run_hook(runtime: Runtime, worker: PodWorker) -> None:
    """Run the pod's hook. Raises JobError."""
    wanted = _annotation(worker, HOOK_CONTAINER) or worker.pod["spec"]["containers"][0]["name"]
    failed = f"the backup hook of pod {worker.name}"
    if all(container["name"] != wanted for container in every_container(worker.pod)):
        raise JobError(f"{failed} names the unknown container {wanted[:70]!r}", f"correct {HOOK_CONTAINER}")
    running = (each for each in worker.containers.values() if each.state is ContainerState.RUNNING)
    if (container := next((each for each in running if each.name == wanted), None)) is None:
        hint = f"see `knarr why pod/{worker.pod['metadata']['name']} -n {worker.namespace}`"
        raise JobError(f"{failed} cannot run, because its container {wanted} does not", hint)
    hint = f"correct the pod's annotation {HOOK}; without it, the pod is frozen for a moment instead"
    try:
        done = await runtime.exec_sync(container.id, _command(_annotation(worker, HOOK)), HOOK_SECONDS_MAX)
    except RuntimeCallError as error:
        raise JobError(f"{failed} failed: {error}", hint) from None
    if done.code:
        output = worker.redactor(wanted).output(exec_output(done))
        raise JobError(f"{failed} exited with {done.code}: {' '.join(output.split())[-300:]}", hint)


def _command(text: str) -> list[str]:
    """The words of a command.

    A list in JSON is the command itself, as in a Dockerfile. Other text is for the container's shell.
    """
    try:
        words = json.loads(text)
    except ValueError, RecursionError:
        words = None
    is_list = isinstance(words, list) and words and all(isinstance(word, str) for word in words)
    return words if is_list else ["sh", "-c", text]


def _annotation(worker: PodWorker, key: str) -> str:
    return str((worker.pod["metadata"].get("annotations") or {}).get(key, "")).strip()
