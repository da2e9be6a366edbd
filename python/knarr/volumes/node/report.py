"""Lists the node's `local-path` volumes, and counts the entries of its bin, in annotations of its Node.

A node may not write PersistentVolumes. The provisioner reads the list, and records on each volume that its directory
exists. That mark survives even if the node loses its own records. After the cluster is restored from a snapshot, the
list also tells the node which volumes the cluster has forgotten; see conventions/volume_reports.py.
`knarr volume list` asks only the nodes that have a list or a count.
"""

from collections.abc import Mapping
from typing import Any

from knarr.agent.volumes import in_disk_thread
from knarr.client import Conflict
from knarr.client.protocol import Client
from knarr.client.resources import NODES
from knarr.conventions.volume_reports import (
    LIST_ANNOTATION,
    REPORT_ANSWER,
    REPORT_REQUEST,
    UNCONFIRMED_MAX,
    UNCONFIRMED_PREFIX,
    listed_volumes,
    unconfirmed_volumes,
)
from knarr.kits.tasks import Latch, report_healthy
from knarr.volumes.disk.listed_claims import list_items
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

ANNOTATION = LIST_ANNOTATION
BIN_ANNOTATION = "knarr.dev/bin-entries"
RECHECK_SECONDS = 10.0
"""How soon a marked directory is missed after somebody has deleted it by hand."""
_KEYS = (ANNOTATION, BIN_ANNOTATION, REPORT_REQUEST, REPORT_ANSWER)


def wanted_annotations(present: Mapping[str, str], records: Mapping[str, Record], bin_count: int) -> dict[str, str]:
    """The annotations that must change. Annotations with the value "" are to be removed."""
    listed = listed_volumes(present)
    marked = {key.removeprefix(UNCONFIRMED_PREFIX) for key in present if key.startswith(UNCONFIRMED_PREFIX)}
    with_claim = {name for name, record in records.items() if record.claim}
    wanted = {UNCONFIRMED_PREFIX + name: "" for name in marked - with_claim}
    marked &= with_claim
    items = []
    for name, record in records.items():
        own = list_items(name, record)
        mark = {UNCONFIRMED_PREFIX + name: f"{record.claim}/{record.claim_uid}" if record.is_reused else record.claim}
        if not listed.issuperset(own) and unconfirmed_volumes("", mark):
            if name not in marked and len(marked) >= UNCONFIRMED_MAX:
                items += [item for item in own if item in listed]
                continue  # Too many volumes are marked unconfirmed. This volume waits until a mark is removed.
            marked.add(name)
            wanted |= mark
        items += own
    wanted[ANNOTATION] = ",".join(items)
    wanted[BIN_ANNOTATION] = str(bin_count or "")
    wanted[REPORT_ANSWER] = present.get(REPORT_REQUEST, "")
    return {key: value for key, value in wanted.items() if present.get(key, "") != value}


def _own_annotations(node: Mapping[str, Any]) -> dict[str, str]:
    annotations = node["metadata"].get("annotations") or {}
    return {key: value for key, value in annotations.items() if key in _KEYS or key.startswith(UNCONFIRMED_PREFIX)}


class VolumeReport:
    def __init__(self, client: Client, node_name: str, volumes: LocalVolumes, volumes_changed: Latch) -> None:
        self._client, self._node_name, self._volumes = client, node_name, volumes
        self._seen: dict[str, str] = {}
        self._due = volumes_changed

    def on_update(self, node: Mapping[str, Any]) -> None:
        """Trigger a report if an annotation has changed, for example because the Node was recreated."""
        if (annotations := _own_annotations(node)) != self._seen:
            self._seen = annotations
            self._due.set()

    async def run(self) -> None:
        """Keep the annotations up to date. Raises ApiError, OSError."""
        await in_disk_thread(self._volumes.scan)
        while True:
            try:
                await self.report()
            except Conflict:
                continue
            report_healthy()
            has_marks = any(key.startswith(UNCONFIRMED_PREFIX) for key in self._seen)
            await self._due.wait(RECHECK_SECONDS if has_marks else None)

    async def report(self) -> None:
        """Update the annotations once. Raises ApiError, OSError."""
        records, bin_count = await in_disk_thread(self._read_disk)
        if not wanted_annotations(self._seen, records, bin_count):
            return
        # Read the Node again, because the watch may still show it as it was before a cluster restore. Overwriting the
        # restored list would hide which volumes are missing from it.
        node = await self._client.get(NODES, self._node_name)
        if changes := wanted_annotations(_own_annotations(node), records, bin_count):
            annotations = {key: value or None for key, value in changes.items()}
            metadata = {"annotations": annotations, "resourceVersion": node["metadata"]["resourceVersion"]}
            node = await self._client.patch(NODES, self._node_name, {"metadata": metadata})
            self.on_update(node)

    def _read_disk(self) -> tuple[dict[str, Record], int]:
        """Return the records by volume, and the number of entries in the bin. A volume whose directory was deleted
        gets an empty record: it stays listed, but has no data that a claim should wait for."""
        volumes = self._volumes
        records = {name: record for name in volumes.names() if (record := volumes.record(name)) is not None}
        records |= {name: Record() for name in records if volumes.is_deleted(name)}
        return records, sum(entry.reason != "purging" for entry in volumes.bin.entries())
