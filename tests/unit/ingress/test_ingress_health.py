"""Goal: the status of ingress names the real cause. Method: a client with fixed responses."""

from unittest.mock import AsyncMock

from knarr.client.resources import NODES, PODS
from knarr.ingress import health
from knarr.ingress.objects import base_objects
from knarr.ingress.settings import IMAGE, IngressSettings


async def test_a_node_that_is_not_ready_is_named_instead_of_its_taint() -> None:
    status = {"desiredNumberScheduled": 0, "numberReady": 0, "numberMisscheduled": 1}
    daemon_set = next(each for each in base_objects() if each["kind"] == "DaemonSet") | {"status": status}
    daemon_set["spec"]["template"]["spec"]["containers"][0]["image"] = IMAGE
    items = {
        resource: {"metadata": {"name": "n1"}, "status": {"conditions": [{"type": "Ready", "status": state}]}}
        for resource, state in ((NODES, "False"), (PODS, "True"))
    }
    client = AsyncMock()
    client.get.return_value = daemon_set
    client.list.side_effect = lambda resource, *_, **__: {"items": [items[resource]]}
    found = await health.inspect(client, IngressSettings(gateway_api=False))
    assert "node n1 is not Ready" in found["problem"] and found["readyNodes"] == 1
