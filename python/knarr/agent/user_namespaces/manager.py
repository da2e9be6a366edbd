"""Gives each pod with a user namespace a range of the host's ids.

The range is recorded only in a label of the sandbox, so the range stays reserved exactly as long as it can be used. No
file's owner depends on the range, because volumes are idmapped mounts.
"""

import asyncio
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from typing import TYPE_CHECKING

from knarr.kits.system.presence import exists

from ..config import AgentConfig
from ..pods.podspec import HOST_IDS_LABEL
from ..runtime import HandlerFeatures, Runtime, RuntimeCallError, Sandbox, SandboxSpec
from .id_ranges import IDS_PER_POD, VALID_IDS, first_free, overlap, read_host_ranges
from .traversal import Traversal

if TYPE_CHECKING:
    from ..pods import v1


def has_user_namespace(pod: v1.Pod) -> bool:
    return pod["spec"].get("hostUsers") is False


class UserNamespaces:
    def __init__(self, config: AgentConfig, runtime: Runtime) -> None:
        self._runtime, self._pods_dir = runtime, config.pods_dir
        self._traversal = None if config.cri_endpoint else Traversal(config.data_dir, config.logs_dir)
        self._ranges: dict[str, range] = {}  # by the pod's uid
        self._choosing = asyncio.Lock()

    def restore(self, sandboxes: Iterable[Sandbox]) -> None:
        """Recover the ranges that earlier agents assigned. Skips finished pods, which no longer have a directory."""
        if self._traversal:
            self._traversal.revoke_leftovers()
        for sandbox in sorted(sandboxes, key=lambda each: (each.ready, each.created_at), reverse=True):
            ids = _recorded_range(sandbox)
            is_used = ids and (sandbox.ready or exists(self._pods_dir / sandbox.uid))
            if is_used and not any(overlap(ids, other) for other in self._ranges.values()):
                self._ranges.setdefault(sandbox.uid, ids)

    def release(self, uid: str) -> None:
        self._ranges.pop(uid, None)

    async def assign(self, spec: SandboxSpec) -> SandboxSpec:
        """Add the pod's id range to `spec`, choosing a range if the pod has none yet. Raises RuntimeCallError."""
        info, handler = await self._runtime.info(), spec.runtime_handler
        if not info.handler_features.get(handler, HandlerFeatures()).user_namespaces:
            subject = f'RuntimeClass handler "{handler}"' if handler else "runtime"
            raise RuntimeCallError(
                f"can't set `spec.hostUsers: false`, {subject} does not support user namespaces: "
                f"they need containerd 2 with runc 1.2, and this node has {info.name} {info.version}"
            )
        async with self._choosing:
            if spec.uid not in self._ranges:
                pools, taken = await asyncio.to_thread(read_host_ranges)
                self._ranges[spec.uid] = first_free(pools, [*taken, *self._ranges.values()])
        ids = self._ranges[spec.uid]
        labels = {**spec.labels, HOST_IDS_LABEL: str(ids.start)}
        return replace(spec, labels=labels, namespaces=replace(spec.namespaces, host_ids=ids))

    def is_assigned(self, sandbox: Sandbox) -> bool:
        """Whether the sandbox has its pod's range."""
        return self._ranges.get(sandbox.uid) == _recorded_range(sandbox)

    def starting(self, spec: SandboxSpec) -> AbstractContextManager[None]:
        """The context in which to start a sandbox, or one of its containers. Raises RuntimeCallError."""
        ids = spec.namespaces.host_ids
        return self._traversal.allowed_for(ids.start) if ids and self._traversal else nullcontext()


def _recorded_range(sandbox: Sandbox) -> range:
    text = sandbox.labels.get(HOST_IDS_LABEL, "")
    return range(int(text), int(text) + IDS_PER_POD) if text.isdecimal() and int(text) in VALID_IDS else range(0)
