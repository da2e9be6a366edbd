"""Goal: repeated requests share one pull, which ends when its caller has gone. Method: a pull that never ends."""

import asyncio
import json
from unittest.mock import Mock

from knarr.agent.images import early_pulls

from tests.support.polling import until

BODY = json.dumps({"attempt": "a", "secrets": [], "containers": [{"image": "web:1"}]}).encode()


async def test_a_pull_is_shared_by_repeated_requests_and_cancelled_without_them(monkeypatch):
    pulls = []

    async def ensure(*_):
        pulls.append(asyncio.current_task())
        await asyncio.Event().wait()

    monkeypatch.setattr(early_pulls, "WAIT_SECONDS", 0.01)
    node = early_pulls.EarlyPulls("node", Mock(ensure=ensure), Mock())
    assert (await node.report("shop", BODY))[0]["state"] == "pulling"
    assert (await node.report("shop", BODY))[0]["state"] == "pulling"
    assert len(pulls) == 1 and not pulls[0].done()
    monkeypatch.setattr(early_pulls, "ABANDONED_SECONDS", 0.5)
    monkeypatch.setattr(early_pulls, "WAIT_SECONDS", 0)
    await node.report("shop", BODY)
    await until(pulls[0].cancelled)
