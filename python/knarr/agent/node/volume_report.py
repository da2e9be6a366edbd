"""Lists the node's `local-path` volumes in an annotation of its Node.

A node may not write PersistentVolumes. The provisioner reads this list, and records on each volume that its directory
exists. That mark survives even if the node loses its own records.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from knarr.client.protocol import Client
from knarr.client.resources import NODES
from knarr.kits.tasks import Latch, report_healthy

from ..local_volumes import LocalVolumes
from ..volumes import in_disk_thread

ANNOTATION = "knarr.dev/created-volumes"


class VolumeReport:
    def __init__(self, client: Client, node_name: str, volumes: LocalVolumes, volumes_changed: Latch) -> None:
        self._client, self._node_name, self._volumes = client, node_name, volumes
        self._reported = ""
        self._due = volumes_changed

    def on_update(self, node: Mapping[str, Any]) -> None:
        """Trigger a report if the annotation has changed, for example because the Node was recreated."""
        reported = (node["metadata"].get("annotations") or {}).get(ANNOTATION, "")
        if reported != self._reported:
            self._reported = reported
            self._due.set()

    async def run(self) -> None:
        """Keep the annotation up to date. Raises ApiError, OSError."""
        await in_disk_thread(self._volumes.scan)
        while True:
            names = ",".join(await in_disk_thread(self._volumes.names))
            if names != self._reported:
                patch = {"metadata": {"annotations": {ANNOTATION: names or None}}}
                await self._client.patch(NODES, self._node_name, patch)
                self._reported = names
            report_healthy()
            await self._due.wait()
