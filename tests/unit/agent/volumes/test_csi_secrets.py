"""Goal: a driver gets the Secrets, attributes and tokens that a volume names. Method: the node and driver of
test_csi.py."""

from typing import Any
from unittest.mock import AsyncMock

import pytest
from knarr.agent.volumes import Context, Token
from knarr.client.resources import PERSISTENT_VOLUMES

from tests.unit.agent.volumes import test_csi
from tests.unit.agent.volumes.test_csi import PUBLISH, SECRETS, TOKEN, Node

cluster, node = test_csi.cluster, test_csi.node


async def test_each_step_gets_its_own_secret(node: Node) -> None:
    node.set_capabilities("STAGE_UNSTAGE_VOLUME", "EXPAND_VOLUME")
    fields = {"nodeStageSecretRef": "stage", "nodePublishSecretRef": "publish", "nodeExpandSecretRef": "expand"}
    for name in fields.values():
        await node.create(SECRETS, name, stringData={"step": name})
    await node.prepare(csi={field: {"name": name, "namespace": "default"} for field, name in fields.items()})
    pod = node.pod()
    assert await pod.setup() == {}
    await node.client.patch(PERSISTENT_VOLUMES, node.name, {"spec": {"capacity": {"storage": "2Gi"}}})
    assert await pod.setup() == {}
    sent = {name: node.requests(f"Node{name.title()}Volume")[0]["secrets"] for name in fields.values()}
    assert sent == {name: {"step": name} for name in fields.values()}


async def test_an_inline_volume_has_its_secret_attributes_and_token(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = AsyncMock(return_value=Token(TOKEN, 0.0))

    def context(pod: Any, directory: Any, sources: Any, _: Any, *more: Any, **named: Any) -> Context:
        return Context(pod, directory, sources, token, *more, **named)

    monkeypatch.setattr(test_csi, "Context", context)
    await node.create(SECRETS, "inline", stringData={"key": "value"})
    requests = [{"audience": "vault", "expirationSeconds": 700}]
    await node.prepare({"volumeLifecycleModes": ["Ephemeral"], "tokenRequests": requests})
    source = {"fsType": "xfs", "volumeAttributes": {"a": "b"}, "nodePublishSecretRef": {"name": "inline"}}
    assert await node.pod(source={"csi": {"driver": node.name, **source}}).setup() == {}
    (sent,) = node.requests(PUBLISH)
    assert (sent["secrets"], sent["volume_context"]["a"]) == ({"key": "value"}, "b")
    assert sent["volume_capability"]["mount"]["fs_type"] == "xfs"
    token.assert_awaited_with("vault", 700)


async def test_a_driver_can_ask_for_tokens_among_its_secrets(node: Node) -> None:
    await node.prepare({"tokenRequests": [{"audience": "vault"}], "serviceAccountTokenInSecrets": True})
    assert await node.pod().setup() == {}
    (sent,) = node.requests(PUBLISH)
    assert TOKEN in sent["secrets"]["csi.storage.k8s.io/serviceAccount.tokens"] and "volume_context" not in sent
