"""Goal: the CSINode follows a driver's volume limit, and its Node. Method: the node and driver of test_csi.py."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from knarr.agent.volumes.csi import manager, registry
from knarr.agent.volumes.csi.node_info import announce
from knarr.agent.volumes.empty_dir import EmptyDir
from knarr.agent.volumes.errors import AttachLimitExceeded
from knarr.client.resources import CSI_DRIVERS, CSI_NODES, NODES, VOLUME_ATTACHMENTS
from knarr.conventions.csi_names import attachment_name
from knarr.kits.tasks import Latch

from tests.cluster.agent.node import TestNode
from tests.support.polling import until
from tests.unit.agent.volumes import test_csi
from tests.unit.agent.volumes.test_csi import Node

cluster, node = test_csi.cluster, test_csi.node


class FastLatch(Latch):
    async def wait(self, timeout_seconds: float | None = None) -> bool:
        return await super().wait(timeout_seconds and timeout_seconds / 200)


async def volume_limit(node: Node) -> int | None:
    [driver] = (await node.client.get(CSI_NODES, node.name))["spec"]["drivers"]
    return driver.get("allocatable", {}).get("count")


async def test_a_volume_limit_is_refreshed_periodically(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "Latch", FastLatch)
    await node.prepare()
    node.responses["NodeGetInfo"]["max_volumes_per_node"] = 8
    await node.client.patch(CSI_DRIVERS, node.name, {"spec": {"nodeAllocatableUpdatePeriodSeconds": 10}})
    await until(lambda: len(node.requests("NodeGetInfo")) > 2)
    assert await volume_limit(node) == 8


@pytest.mark.parametrize("is_collected", [False, True])
async def test_the_csi_node_belongs_to_a_recreated_node(node: Node, is_collected: bool) -> None:
    await announce(node.client, node.name, {})
    await node.client.delete(NODES, node.name)
    if is_collected:
        await node.client.delete(CSI_NODES, node.name)
    await node.create(NODES)
    await node.start_driver()
    await test_csi.until_drivers(node, (node.name, "id"))
    [owner] = (await node.client.get(CSI_NODES, node.name))["metadata"]["ownerReferences"]
    assert owner["uid"] == (await node.client.get(NODES, node.name))["metadata"]["uid"]


@pytest.mark.parametrize(("period", "code", "is_rejected"), [(3600, 8, True), (3600, 13, False), (None, 8, False)])
async def test_a_pod_fails_if_its_driver_has_no_room(
    node: Node, monkeypatch: pytest.MonkeyPatch, period: int | None, code: int, is_rejected: bool
) -> None:
    monkeypatch.setattr(manager, "ATTACH_SECONDS", 0.0)
    await node.prepare({"attachRequired": True, "nodeAllocatableUpdatePeriodSeconds": period})
    name = attachment_name(node.name, "h", node.name)
    spec = {"attacher": node.name, "nodeName": node.name, "source": {"persistentVolumeName": node.name}}
    await node.create(VOLUME_ATTACHMENTS, name, spec=spec)
    status = {"attachError": {"message": "no room", "errorCode": code}}
    await node.client.patch(VOLUME_ATTACHMENTS, name, {"status": status}, subresource="status")
    node.responses["NodeGetInfo"]["max_volumes_per_node"] = 3
    assert "v" in await node.pod().setup()
    expected = (["VolumeAttachmentLimitExceeded"], 3) if is_rejected else ([], None)
    assert (node.events, await volume_limit(node)) == expected


async def test_the_attach_limit_is_the_reason_in_the_pods_status(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(EmptyDir, "fetch", AsyncMock(side_effect=AttachLimitExceeded("no room")))
    async with TestNode(tmp_path, "hollow") as hollow:
        hollow.run("p", {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}, volumes=[{"name": "v", "emptyDir": {}}])
        await hollow.until_ended("p")
        assert (hollow.status("p")["phase"], hollow.status("p")["reason"]) == (
            "Failed",
            "VolumeAttachmentLimitExceeded",
        )
