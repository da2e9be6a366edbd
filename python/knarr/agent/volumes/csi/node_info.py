"""Tells the API which drivers a node has: in its CSINode, and in the Node's labels and annotation.

Source: pkg/volume/csi/nodeinfomanager.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from knarr.client import Invalid, NotFound
from knarr.client.protocol import Client
from knarr.client.resources import CSI_NODES, NODES

from ..errors import VolumeError
from .driver import Driver

NODE_IDS = "csi.volume.kubernetes.io/nodeid"
_COUNT_MAX = 2**31 - 1


async def announce(client: Client, name: str, drivers: Mapping[str, Driver]) -> None:
    """Publish the drivers. Old topology labels stay, because volumes refer to them. Raises ApiError, VolumeError."""
    metadata = (await client.get(NODES, name))["metadata"]
    labels = dict(metadata.get("labels") or {})
    topology = {}
    for key, value in (segment for driver in drivers.values() for segment in driver.topology.items()):
        if labels.setdefault(key, value) != value:
            raise VolumeError(
                f'detected topology value collision: driver reported "{key}":"{value}" '
                f'but existing label is "{key}":"{labels[key]}"'
            )
        topology[key] = value
    # Add the annotation before writing the CSINode, and remove it only afterwards. So a restarted agent can tell from
    # the annotation that the CSINode may list stale drivers.
    if drivers:
        ids = json.dumps({each: drivers[each].node_id for each in sorted(drivers)}, separators=(",", ":"))
        await client.patch(NODES, name, {"metadata": {"labels": topology, "annotations": {NODE_IDS: ids}}})
    await _write_csi_node(client, metadata, [_csi_node_entry(drivers[each]) for each in sorted(drivers)])
    if not drivers:
        await client.patch(NODES, name, {"metadata": {"annotations": {NODE_IDS: None}}})


def _csi_node_entry(driver: Driver) -> dict[str, Any]:
    entry: dict[str, Any] = {"name": driver.name, "nodeID": driver.node_id}
    if driver.topology:
        entry["topologyKeys"] = sorted(driver.topology)
    if driver.volumes_max > 0:
        entry["allocatable"] = {"count": min(driver.volumes_max, _COUNT_MAX)}
    return entry


async def _write_csi_node(client: Client, node: Mapping[str, Any], entries: list[dict[str, Any]]) -> None:
    name = node["name"]
    owners = [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["uid"]}]

    def body(drivers: list[dict[str, Any]]) -> dict[str, Any]:
        metadata = {"name": name, "ownerReferences": owners}
        return {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "CSINode",
            "metadata": metadata,
            "spec": {"drivers": drivers},
        }

    try:
        old = (await client.get(CSI_NODES, name))["spec"].get("drivers") or []
    except NotFound:
        await client.create(CSI_NODES, body(entries))
        return
    with suppress(Invalid):
        await client.patch(CSI_NODES, name, body(entries))
        return
    # Only an entry's volume limit is mutable, so an entry with other changes is removed and then added again.
    unchanged = [entry for entry in entries if entry in ({k: v for k, v in each.items() if v} for each in old)]
    if len(unchanged) < len(old):
        await client.patch(CSI_NODES, name, body(unchanged))
    await client.patch(CSI_NODES, name, body(entries))
