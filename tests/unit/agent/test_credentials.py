"""Goal: after a rotation, the agent renews only tokens of the old key, and names the pods that keep one. Method: a
client that signs with a chosen key, and workers that only say what they have written."""

import base64
import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from knarr.agent import AgentError, credentials
from knarr.agent.pods.referenced_objects import TokenCache
from knarr.client import ApiError

VOLUME = {"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}


class Server:
    key_id = "old"

    async def create(self, *_, **__):
        if not self.key_id:
            raise ApiError(403, "Forbidden", "no")
        header = base64.urlsafe_b64encode(json.dumps({"kid": self.key_id}).encode()).decode().rstrip("=")
        return {"status": {"token": f"{header}.e30.x", "expirationTimestamp": "2200-01-01T00:00:00Z"}}


def worker(name: str) -> SimpleNamespace:
    pod = {"metadata": {"name": name, "namespace": "ns", "uid": name}, "spec": {"volumes": [VOLUME]}}
    return SimpleNamespace(
        pod=pod, uid=name, objects_changed=Mock(), is_running=lambda: True, has_refreshed=lambda _volume: True
    )


async def test_a_pod_counts_only_when_its_volume_has_a_token_of_the_new_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "WRITE_SECONDS_MAX", -1)
    server, early, late = Server(), worker("early"), worker("late")
    tokens = TokenCache(server)
    subject = credentials.Credentials(Mock(), tokens, {"early": early, "late": late})
    old = await tokens.get(early.pod, "", 3600)
    server.key_id = "new"
    await tokens.get(late.pod, "", 3600)

    subject.renew_tokens("new")
    assert early.objects_changed.called and not late.objects_changed.called
    server.key_id = ""
    assert (await tokens.get(early.pod, "", 3600)).value == old.value
    with pytest.raises(AgentError, match=r"the pods ns/early\n"):
        await subject.wait_for_renewed_tokens("new")

    server.key_id = "new"
    await tokens.get(early.pod, "", 3600)
    await subject.wait_for_renewed_tokens("new")
    late.has_refreshed = lambda _volume: False
    with pytest.raises(AgentError, match=r"the pods ns/late\n"):
        await subject.wait_for_renewed_tokens("new")
