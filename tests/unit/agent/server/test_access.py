"""Goal: the node's server obeys the API server's word on tokens and users, and asks once. Method: a client in Python
that answers reviews and counts them."""

import asyncio
from typing import Any

import pytest
from knarr.agent.server.access import (
    ALLOWED_SECONDS,
    ANONYMOUS,
    PROXY_USER,
    REFUSED_SECONDS,
    REVIEWS_MAX,
    Access,
    UserInfo,
    is_trusted,
    subresources,
)
from knarr.agent.server.dispatch import NodeApi
from knarr.client import ApiError

STRANGER = UserInfo(ANONYMOUS)


class Reviews:
    """The token `good` is prometheus's, who may get nodes/metrics."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.fails = False

    async def create(self, resource: Any, body: dict[str, Any]) -> dict[str, Any]:
        if self.fails:
            raise ApiError(500, "InternalError", "down")
        spec = body["spec"]
        if body["kind"] == "TokenReview":
            self.asked.append(spec["token"])
            known = {"username": "prometheus", "groups": ["monitoring"], "extra": {"k": ["v"]}}
            return {"status": {"authenticated": True, "user": known} if spec["token"] == "good" else {}}
        attributes = spec["resourceAttributes"]
        assert attributes["resource"] == "nodes" and attributes["name"] == "n"
        self.asked.append(f"{spec['user']} {attributes['verb']} {attributes['subresource']}")
        allowed = (spec["user"], attributes["verb"], attributes["subresource"]) == ("prometheus", "get", "metrics")
        return {"status": {"allowed": allowed}}


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/metrics/cadvisor", ["metrics"]),
        ("/stats/summary", ["stats"]),
        ("/pods", ["pods", "proxy"]),
        ("/healthz/ping", ["healthz", "proxy"]),
        ("/exec/default/p/c", ["proxy"]),
        ("/metricsx", ["proxy"]),
    ],
)
def test_what_a_path_belongs_to(path: str, expected: list[str]) -> None:
    assert subresources(path) == expected


def test_certificates_that_are_enough() -> None:
    assert is_trusted(["system:nodes"], "/images/sha256:1")
    assert not is_trusted(["system:nodes"], "/exec/default/p/c")
    assert is_trusted(["system:masters"], "/exec/default/p/c")
    assert not is_trusted([], "/images/sha256:1")


async def test_tokens_are_reviewed_and_answers_kept() -> None:
    reviews, now = Reviews(), [0.0]
    access = Access(reviews, "n", lambda: now[0])  # type: ignore[arg-type]

    async def code(path: str, token: str = "good", method: str = "GET") -> int:
        denied = await access.check(STRANGER, {"authorization": f"Bearer {token}"}, method, path)
        return 200 if denied is None else denied.code

    assert [await code("/metrics/resource") for _ in range(3)] == [200] * 3
    assert reviews.asked == ["good", "prometheus get metrics"]
    assert await code("/pods") == 403 and await code("/metrics", method="POST") == 403
    assert await code("/metrics", "bad") == 401
    assert (await access.check(STRANGER, {}, "GET", "/metrics")).code == 401  # type: ignore[union-attr]
    reviews.fails = True
    now[0] = REFUSED_SECONDS + 1
    assert await code("/metrics") == 200 and await code("/pods") == 500, "what was allowed is known for longer"
    now[0] = ALLOWED_SECONDS + 1
    assert await code("/metrics") == 401


async def test_users_by_certificate_are_reviewed_too() -> None:
    access = Access(Reviews(), "n")  # type: ignore[arg-type]
    denied = await access.check(UserInfo("bob"), {}, "GET", "/pods")
    assert denied is not None and denied.code == 403
    assert denied.message == "Forbidden (user=bob, verb=get, resource=nodes, subresource(s)=[pods proxy])\n"
    assert await access.check(UserInfo("prometheus"), {}, "GET", "/metrics") is None


@pytest.mark.parametrize("change", [NodeApi.reload, lambda api: api.revoke("host", 1)])
async def test_no_cached_token_outlives_its_key_or_host(change: Any) -> None:
    reviews, request = Reviews(), (STRANGER, {"authorization": "Bearer good"}, "GET", "/metrics")
    access = Access(reviews, "n", lambda: 0.0)  # type: ignore[arg-type]
    await access.check(*request)
    change(NodeApi(None, None, access))  # type: ignore[arg-type]
    assert await access.check(*request) is None, "a master that has not heard of the change yet"
    reviews.fails = True
    assert (await access.check(*request)).code == 401  # type: ignore[union-attr]


async def test_a_flood_of_tokens_takes_few_of_the_nodes_requests() -> None:
    reviews, begun = Reviews(), []
    reviews.create = lambda *_: begun.append(1) or asyncio.sleep(0, {})  # type: ignore[method-assign]
    access = Access(reviews, "n")  # type: ignore[arg-type]
    flood = asyncio.gather(*(access.check(STRANGER, {"authorization": f"Bearer {n}"}, "GET", "/") for n in range(50)))
    await asyncio.sleep(0)
    assert len(begun) == REVIEWS_MAX
    assert {denied.code for denied in await flood} == {401}


@pytest.mark.parametrize(
    ("user", "is_allowed"),
    [
        (UserInfo("admin", ("system:masters",)), True),
        (UserInfo(PROXY_USER, ("system:masters",)), False),
        (UserInfo("system:node:other", ("system:nodes",)), False),
    ],
)
async def test_only_a_master_s_own_tasks_run_jobs_on_volumes(user, is_allowed):
    reviews = Reviews()
    assert (await Access(reviews, "n").check(user, {}, "POST", "//volumeJobs/backup") is None) is is_allowed
    assert not reviews.asked


@pytest.mark.parametrize("header", ["Basic good", "Bearer ", "good"])
async def test_only_a_bearer_token_is_reviewed(header):
    reviews = Reviews()
    assert (await Access(reviews, "n").check(STRANGER, {"authorization": header}, "GET", "/metrics")).code == 401
    assert not reviews.asked


async def test_a_full_cache_drops_its_oldest_review(monkeypatch):
    monkeypatch.setattr("knarr.agent.server.access.CACHED_REVIEWS_MAX", 2)
    access = Access(reviews := Reviews(), "n", lambda: 0.0)
    for name in "ababcba":
        await access.check(UserInfo(name), {}, "GET", "/metrics")
    assert [asked[0] for asked in reviews.asked] == list("abca")
