"""Goal: a pod gets the volume of its claim. Method: a client with prepared responses."""

from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.referenced_objects import volume_of
from knarr.agent.volumes import VolumeError


async def test_a_deleted_claim_is_mounted_as_long_as_it_is_protected() -> None:
    finalizers = ["kubernetes.io/pvc-protection"]
    metadata = {"uid": "c", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": finalizers}
    claim = {"metadata": metadata, "spec": {"volumeName": "v"}, "status": {"phase": "Bound"}}
    volume = {"spec": {"claimRef": {"uid": "c"}}}
    pod = {"metadata": {"name": "p", "namespace": "d"}, "spec": {"volumes": []}}
    client = AsyncMock(get=AsyncMock(side_effect=[claim, volume, claim]))
    assert await volume_of(client, pod, "c") == volume
    finalizers.clear()
    with pytest.raises(VolumeError, match="being deleted"):
        await volume_of(client, pod, "c")
