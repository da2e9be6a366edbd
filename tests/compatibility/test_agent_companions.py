"""Goal: `companions` written for `knarr.agent.run` of 0.3 keep working. Method: use their argument on a hollow node."""

from unittest.mock import AsyncMock

from knarr.agent.runtime import Image

from tests.cluster.agent.node import TestNode


async def test_a_companion_reports_and_serves_images(tmp_path):
    async with TestNode(tmp_path, "hollow") as node:
        companion = node.agent.companion
        node.agent.runtime.images = AsyncMock(return_value=[Image("sha256:1", tags=("web:1",))])
        await companion.tell_loaded({"web:1": "web@sha256:1"})
        assert "web@sha256:1" in companion.node()["status"]["images"][0]["names"]
        companion.handlers.export = export = AsyncMock()
        await node.agent.handlers.handle("GET", "/images/sha256:1", {})
        export.assert_awaited_once_with("sha256:1")
        assert await companion.credentials.tokens_written("key") is None
