"""The ClusterTrustBundles for projected volumes. The node watches them only while a pod uses one.

Source: Kubernetes, pkg/kubelet/clustertrustbundle.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, NamedTuple

from knarr.client.informer import Informer, VersionSink
from knarr.client.protocol import Client, Object
from knarr.client.resources import CLUSTER_TRUST_BUNDLES
from knarr.kits.crypto.pem import normalized_certificates
from knarr.kits.tasks import TaskSet
from knarr.values import selector_matches, selector_text

from .errors import VolumeError

SYNC_SECONDS = 10.0
SELECTOR_BYTES_MAX = 100 << 10

Computing = Callable[[], AbstractAsyncContextManager[None]]
"""Charges a block's CPU time to the pod's namespace."""


class _Bundle(NamedTuple):
    signer: str
    labels: dict[str, str]
    certificates: list[bytes]


class _Watch(NamedTuple):
    task: asyncio.Task[None]
    synced: asyncio.Event
    sync_deadline: float


class TrustBundles:
    """Caches ClusterTrustBundles. changed: called with the uid of each pod that a change of a bundle may affect."""

    def __init__(self, client: Client, changed: Callable[[str], None]) -> None:
        self._client, self._changed = client, changed
        self._bundles: dict[str, _Bundle] = {}
        self._users: dict[str, set[str]] = {}  # the names and signers that each pod uses
        self._watch: _Watch | None = None
        self._tasks = TaskSet("trust-bundles")

    async def content(self, uid: str, source: Mapping[str, Any], computing: Computing) -> bytes:
        """The certificates that a projection selects, sorted and without duplicates. Raises VolumeError."""
        name = source.get("name")
        self._users.setdefault(uid, set()).add(name or source.get("signerName", ""))
        await self._wait_for_sync()
        if name:
            found = [self._bundles[name]] if name in self._bundles else []
            missing = f'while getting ClusterTrustBundle: clustertrustbundle.certificates.k8s.io "{name}" not found'
        else:
            found = await self._select(source, computing)
            missing = "combination of signerName and labelSelector matched zero ClusterTrustBundles"
        if not found and not source.get("optional"):
            raise VolumeError(missing)
        async with computing():
            return b"".join(sorted({certificate for bundle in found for certificate in bundle.certificates}))

    def forget(self, uid: str) -> None:
        self._users.pop(uid, None)
        if not self._users and self._watch is not None:
            self._watch.task.cancel()
            self._watch, self._bundles = None, {}

    async def close(self) -> None:
        await self._tasks.close()

    async def _select(self, source: Mapping[str, Any], computing: Computing) -> list[_Bundle]:
        # A missing selector matches nothing, while an empty one matches everything.
        if source.get("labelSelector") is None:
            return []
        async with computing():
            selector = selector_text(source["labelSelector"])
            candidates = [bundle for bundle in self._bundles.values() if bundle.signer == source.get("signerName")]
        if len(selector) > SELECTOR_BYTES_MAX:
            raise VolumeError(f"label selector length ({len(selector)}) is larger than {SELECTOR_BYTES_MAX}")
        found = []
        for bundle in candidates:
            async with computing():
                if selector_matches(selector, bundle.labels):
                    found.append(bundle)
        return found

    async def _wait_for_sync(self) -> None:
        if self._watch is None:
            informer = Informer(self._client, CLUSTER_TRUST_BUNDLES, VersionSink(self._on_change), consistent=True)
            task = self._tasks.supervise("trust-bundles", informer.run, critical=False)
            self._watch = _Watch(task, informer.synced, asyncio.get_running_loop().time() + SYNC_SECONDS)
        _, synced, deadline = self._watch
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                await synced.wait()
        if not synced.is_set():
            raise VolumeError("the ClusterTrustBundles have not been read from the API yet")

    def _on_change(self, key: tuple[str, str], item: Object | None) -> None:
        name = key[1]
        if item is None:
            signer = self._bundles.pop(name).signer
        else:
            signer, text = item["spec"].get("signerName", ""), item["spec"]["trustBundle"]
            self._bundles[name] = _Bundle(signer, item["metadata"].get("labels") or {}, normalized_certificates(text))
        for uid, used in self._users.items():
            if name in used or signer in used:
                self._changed(uid)
