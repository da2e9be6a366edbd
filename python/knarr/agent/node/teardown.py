"""Removes everything that this agent created on the node. Works without a running agent or API server."""

import asyncio
import logging
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from knarr.kits import tree
from knarr.kits.system.presence import exists, glob

from ..config import AgentConfig, instance_id
from ..daemons.containerd import Containerd
from ..host import cni, kubelet_directories, mounts
from ..host.cgroups import Cgroups
from ..images import registries
from ..images.unpacked import UnpackedImages
from ..log_store.collector import collect_last_lines
from ..pods.podspec import AGENT_LABEL
from ..runtime import Runtime, RuntimeCallError, Sandbox
from ..volumes.csi import records
from . import leftovers
lazy from ..daemons.docker import create_docker_runtime, wait_for_engine
lazy from ..runtime.cri import CriRuntime

log = logging.getLogger(__name__)

GRACE_SECONDS = 2
CONCURRENT_CALLS_MAX = 8


class SandboxesRemain(RuntimeCallError):
    """The containers have stopped, but not all sandboxes could be removed."""


async def drain_and_remove(config: AgentConfig) -> None:
    """Remove this agent's sandboxes, volumes, cgroups, bridge and sockets, and stop its containerd.

    Blocks until everything is gone; repeating it is harmless. The data (images, the agent's folder) stays in the data
    directory. Raises AgentError if containerd cannot be started to stop the remaining pods.
    """
    if config.real:
        remove_pods = _remove_docker_pods if config.runtime == "docker" else _remove_cri_pods
        try:
            await remove_pods(config)
        except SandboxesRemain:
            if not config.own_network:
                raise
            log.warning("trying again without the CNI plugins of add-ons")
            cni.force_teardown(config)
            await remove_pods(config)
        await asyncio.to_thread(leftovers.remove, config)
        await asyncio.to_thread(Cgroups.detect().remove_node, instance_id(config))
    await asyncio.to_thread(remove_folders, config)


async def _remove_cri_pods(config: AgentConfig) -> None:
    own = None
    if not config.cri_endpoint:
        own = Containerd(config)
        if not exists(own.dir):
            return
        cni.allow_teardown(config, has_pods=True)
        await own.start(keep_pods=False)
    runtime = CriRuntime(config.cri_endpoint if own is None else own.endpoint, partial(pods_on_disk, config))
    try:
        collect_logs = partial(asyncio.to_thread, collect_last_lines, config)
        sandboxes = await remove_sandboxes(runtime, {AGENT_LABEL: instance_id(config)}, collect_logs)
        await UnpackedImages(config).release_all()
        if own is not None:
            for sandbox in sandboxes:
                own.remove_shim_socket(sandbox.id)
    finally:
        await runtime.close()
        if own is not None:
            await own.stop()
            await asyncio.to_thread(own.kill_shims)


async def _remove_docker_pods(config: AgentConfig) -> None:
    if not exists(config.data_dir / "agent"):
        return
    await wait_for_engine(config.docker_endpoint)
    runtime = create_docker_runtime(config)
    try:
        collect_logs = partial(asyncio.to_thread, collect_last_lines, config)
        await remove_sandboxes(runtime, {AGENT_LABEL: instance_id(config)}, collect_logs)
    finally:
        await runtime.close()
    await UnpackedImages(config).release_all()
    await asyncio.to_thread(registries.remove_docker_certificates)


async def remove_sandboxes(
    runtime: Runtime, labels: Mapping[str, str], collect_logs: Callable[[], Awaitable[None]]
) -> Sequence[Sandbox]:
    """Remove the sandboxes with these labels, and return them. Their containers get SIGTERM and two seconds to exit.
    Raises RuntimeCallError if something could not be removed."""
    limit = asyncio.Semaphore(CONCURRENT_CALLS_MAX)

    async def stop(container_id: str) -> None:
        async with limit:
            await runtime.stop_container(container_id, GRACE_SECONDS)

    async def remove(sandbox_id: str) -> None:
        async with limit:
            await runtime.stop_sandbox(sandbox_id)
            await runtime.remove_sandbox(sandbox_id)

    sandboxes, containers = await runtime.sandboxes(labels), await runtime.containers(labels)
    await asyncio.gather(*(stop(c.id) for c in containers))
    await collect_logs()
    results = await asyncio.gather(*(remove(s.id) for s in sandboxes), return_exceptions=True)
    failed = [r for r in results if isinstance(r, BaseException)]
    for error in failed:
        log.error("could not remove a sandbox", extra={"error": error})
    if failed:
        raise SandboxesRemain(f"{len(failed)} sandboxes could not be removed: {failed[0]}")
    return sandboxes


def remove_folders(config: AgentConfig) -> None:
    """Unmount everything that is mounted for pods, and remove files that only running pods need."""
    records.unmount_all(kubelet_directories.root(config))
    kubelet_directories.remove(config)
    own = Containerd(config)
    for folder in (config.pods_dir, own.dir):
        if exists(folder):
            mounts.unmount_below(folder)
    tree.remove(config.pods_dir)
    cni.remove_state(config)
    if own.run_dir != own.dir:
        shutil.rmtree(own.run_dir, ignore_errors=True)


def pods_on_disk(config: AgentConfig) -> set[str]:
    """Return the uids of the pods with a volume or log directory. This includes every pod that the runtime knows."""
    return {path.name.rpartition("_")[2] for path in (*glob(config.pods_dir, "*"), *glob(config.logs_dir, "*_*_*"))}
