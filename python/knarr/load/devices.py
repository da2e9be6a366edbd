"""Publishes the devices of hollow nodes, as a DRA driver would. The devices are never prepared for pods."""

import asyncio
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from knarr.client.errors import AlreadyExists
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.resources import DEVICE_CLASSES, RESOURCE_SLICES

#: Each node's devices, keyed by driver. A value is a count of plain devices, or the `devices` list of a ResourceSlice.
Devices = Mapping[str, int | Sequence[Mapping[str, Any]]]

_SLICE_DEVICES_MAX: Final = 128
_CONCURRENCY: Final = 64
DEVICES_SHAPE: Final = (
    f"a mapping from drivers, such as gpu.example.com, to a number or a list of at most {_SLICE_DEVICES_MAX} devices"
)


def is_devices(value: Any) -> bool:
    return isinstance(value, Mapping) and all(
        isinstance(driver, str) and "/" not in driver and _is_offer(offer) for driver, offer in value.items()
    )


def _is_offer(offer: Any) -> bool:
    if isinstance(offer, list | tuple):
        return len(offer) <= _SLICE_DEVICES_MAX and all(isinstance(each, Mapping) for each in offer)
    return type(offer) is int and 0 <= offer <= _SLICE_DEVICES_MAX


async def publish_devices(
    client: HttpClient, nodes: Sequence[str], devices: Devices, labels: Mapping[str, str]
) -> None:
    """Create a pool for each node and driver, and a class with the driver's name. Raises ApiError."""
    for driver, offer in devices.items():
        listed = [{"name": f"device-{number}"} for number in range(offer)] if isinstance(offer, int) else offer
        slices = [_slice(node, driver, listed, labels) for node in nodes]
        for start in range(0, len(slices), _CONCURRENCY):
            await asyncio.gather(*(_apply_slice(client, each) for each in slices[start : start + _CONCURRENCY]))
        spec = {"selectors": [{"cel": {"expression": f'device.driver == "{driver}"'}}]}
        with suppress(AlreadyExists):
            await client.create(DEVICE_CLASSES, _object(DEVICE_CLASSES, driver, labels, spec))


async def _apply_slice(client: HttpClient, item: Object) -> None:
    """Apply a ResourceSlice.

    Unlike a create, an apply rejects misspelled fields, and replaces the slice of an earlier run.
    """
    await client.request(
        "PATCH",
        RESOURCE_SLICES.path(name=item["metadata"]["name"]),
        params={"fieldManager": "knarr-hollow", "force": "true"},
        body=json.dumps(item).encode(),
        content_type="application/apply-patch+yaml",
    )


def _slice(node: str, driver: str, devices: Sequence[Mapping[str, Any]], labels: Mapping[str, str]) -> Object:
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": driver, "nodeName": node, "pool": pool, "devices": [dict(each) for each in devices]}
    return _object(RESOURCE_SLICES, f"{node}-{driver}", labels, spec)


def _object(resource: Resource, name: str, labels: Mapping[str, str], spec: Object) -> Object:
    metadata = {"name": name, "labels": dict(labels)}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, "spec": spec}
