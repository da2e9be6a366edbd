"""Goal: a status patch changes the server's status to the new one, repeats nothing, and keeps the conditions of
others. Method: comparison with the strategic merge of the small API server."""

import asyncio
import copy
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.agent.pods.status_reporter import Reporter, status_patch

from tests.cluster.agent.fake_api import _merge
from tests.support.polling import until

CONDITIONS = st.lists(
    st.fixed_dictionaries(
        {"type": st.sampled_from(["Ready", "Initialized"]), "status": st.sampled_from(["True", "False"])}
    ),
    unique_by=lambda c: c["type"],
)
STATUSES = st.fixed_dictionaries(
    {"phase": st.sampled_from(["Pending", "Running"])},
    optional={
        "conditions": CONDITIONS,
        "podIPs": st.lists(st.sampled_from([{"ip": "1"}, {"ip": "2"}]), unique_by=lambda p: p["ip"]),
        "containerStatuses": st.lists(st.sampled_from([{"name": "a"}, {"name": "b"}]), max_size=2),
    },
)


def normal(status: dict[str, Any]) -> dict[str, Any]:
    keyed = {"conditions", "podIPs"}
    kept = {name: value for name, value in status.items() if value or name not in keyed}
    return {k: sorted(v, key=lambda each: sorted(each.items())) if k in keyed else v for k, v in kept.items()}


@given(STATUSES, STATUSES)
def test_a_patch_leads_from_one_status_to_the_other(old: dict[str, Any], new: dict[str, Any]) -> None:
    assert normal(_merge(copy.deepcopy(old), status_patch(old, new))) == normal(new)
    assert status_patch(new, new) == {}


def test_conditions_of_others_are_not_written() -> None:
    gate = {"type": "example.com/gate", "status": "True"}
    assert status_patch({"conditions": []}, {"conditions": [gate]}) == {}
    assert status_patch({"conditions": [gate]}, {"conditions": []}) == {}


class OneObject:
    """The part of the API that a reporter needs: one pod, with a new revision after every write."""

    def __init__(self) -> None:
        self.pod: dict[str, Any] = {"metadata": {"name": "p", "namespace": "n", "uid": "u", "resourceVersion": "1"}}
        self.patches: list[dict[str, Any]] = []

    def write(self, status: dict[str, Any]) -> dict[str, Any]:
        merged = _merge(copy.deepcopy(self.pod.get("status") or {}), status)
        version = str(int(self.pod["metadata"]["resourceVersion"]) + 1)
        self.pod = {"metadata": {**self.pod["metadata"], "resourceVersion": version}, "status": merged}
        return copy.deepcopy(self.pod)

    async def patch(self, _resource: Any, _name: str, body: dict[str, Any], *_: Any, **__: Any) -> dict[str, Any]:
        self.patches.append(body["status"])
        return self.write(body["status"])


def running(ready: str, **more: Any) -> dict[str, Any]:
    return {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}], **more}


async def test_what_others_overwrite_is_taken_back_once() -> None:
    """If a node does not report, its pods are marked as not ready. Only the agent marks them as ready again."""
    api = OneObject()
    reporter = Reporter(api, api.pod)  # type: ignore[arg-type]
    task = asyncio.create_task(reporter.run())
    reporter.offer(running("True"))
    await reporter.flush()
    old = copy.deepcopy(api.pod)
    reporter.on_update(api.write({"conditions": [{"type": "Ready", "status": "False"}]}))
    await reporter.flush()
    assert normal(api.pod["status"]) == running("True") and len(api.patches) == 2
    for echo in (old, api.pod, api.write({"message": "another's field"})):
        reporter.on_update(echo)
        await reporter.flush()
    assert len(api.patches) == 2, "neither an old revision, nor one's own, nor what does not matter is answered"
    reporter.on_update(api.write({"phase": "Failed"}))
    await reporter.flush()
    assert len(api.patches) == 2, "a pod that has ended stays so"
    task.cancel()


async def test_steps_on_the_way_are_one_write_and_the_last_is_always_made(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.status_reporter.PROGRESS_DELAY_SECONDS", 3600)
    monkeypatch.setattr("knarr.agent.pods.status_reporter.INTERVAL_SECONDS", 2)
    api = OneObject()
    reporter = Reporter(api, api.pod)  # type: ignore[arg-type]
    task = asyncio.create_task(reporter.run())
    reporter.offer({"phase": "Pending", "message": "making the sandbox"})
    await asyncio.sleep(0.01)
    assert not api.patches, "what only says what is being done waits for what comes of it"
    reporter.offer(running("True"))
    await until(lambda: api.patches)
    assert len(api.patches) == 1 and api.pod["status"]["phase"] == "Running", "what is waited for goes at once"
    monkeypatch.setattr("knarr.agent.pods.status_reporter.PROGRESS_DELAY_SECONDS", 2)
    for n in range(5):
        reporter.offer(running("True", message=str(n)))
        await asyncio.sleep(0)
    await until(lambda: api.pod["status"].get("message") == "4")
    assert len(api.patches) == 2
    task.cancel()


async def test_totals_that_old_masters_drop_are_sent_again_later(monkeypatch: pytest.MonkeyPatch) -> None:
    api, totals = OneObject(), {"requests": {"cpu": "1"}}
    api.write = lambda status: OneObject.write(api, {k: v for k, v in status.items() if k != "resources"})
    reporter = Reporter(api, api.pod)
    task = asyncio.create_task(reporter.run())
    for _ in range(3):
        reporter.offer(running("False", resources=totals))
        await reporter.flush()
        reporter.on_update(api.write({}))
    assert len(api.patches) == 1
    monkeypatch.setattr("knarr.agent.pods.status_reporter.TOTALS_RETRY_SECONDS", 0.01)
    reporter.offer(running("True", resources=totals))
    await reporter.flush()
    assert api.patches[1]["resources"] == totals
    del api.write
    await until(lambda: api.pod["status"].get("resources") == totals)
    task.cancel()


def test_a_patch_that_adds_an_ipv6_address_names_the_ipv4_one_first() -> None:
    ipv4, ipv6 = {"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}
    assert status_patch({"hostIPs": [ipv4]}, {"hostIPs": [ipv4, ipv6]}) == {"hostIPs": [ipv4, ipv6]}
