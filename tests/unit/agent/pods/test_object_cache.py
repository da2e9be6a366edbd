"""Goal: the objects that pods use are watched once, within limits, and no longer than needed. Method: the caches with
fake watches in skipping time."""

import asyncio
from asyncio import sleep
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods import referenced_objects
from knarr.agent.pods.env import ConfigError, LinkedServices
from knarr.agent.pods.referenced_objects import ObjectCache, ObjectsOfKind, TokenCache
from knarr.kits.shares import FairBudget

from tests.support.jumping_clock import elapsed, on_jumping_clock

ROOT_CA = "kube-root-ca.crt"
LARGE = 10_000


class Objects:
    """The ConfigMaps of one namespace, and a cache. Reading one takes a second."""

    def __init__(self, monkeypatch, watches=9, memory=9 * LARGE, **sizes):
        self.sizes = sizes
        self.started = []
        self.watching = set()
        self.changed = []
        self.client = AsyncMock()
        monkeypatch.setattr(referenced_objects, "VersionSink", lambda handler: handler)
        monkeypatch.setattr(referenced_objects, "Informer", self._informer)
        pools = SimpleNamespace(watches=FairBudget(99, watches, 0), object_bytes=FairBudget(9 * memory, memory, 0))
        self.cache = ObjectCache(self.client, self.changed.append, pools)

    def _informer(self, _client, _resource, handler, namespace, field_selector):
        name = field_selector.partition("=")[2]
        synced = asyncio.Event()

        async def run():
            self.started.append(name)
            self.watching.add(synced)
            try:
                await sleep(999 if name == "slow" else 1)
                handler(None, {"metadata": {"annotations": {}}, "data": {"a": "x" * self.sizes.get(name, 1)}})
                synced.set()
                await asyncio.Future()
            finally:
                self.watching.remove(synced)

        return SimpleNamespace(is_forbidden=False, run=run, synced=synced)

    async def use(self, uid, *names):
        self.cache.use(uid, "ns", {("ConfigMap", name) for name in names})
        await self.cache.synced(uid)

    def problem(self, uid, name):
        try:
            assert self.cache.get(uid, "ConfigMap", "ns", name)["metadata"].keys() == {"namespace", "name", "uid"}
        except ConfigError as error:
            return str(error)
        return ""


@on_jumping_clock
async def test_pods_share_a_watch_which_ends_with_the_last_of_them(monkeypatch):
    objects = Objects(monkeypatch, watches=2)
    await objects.use("p", "a", "Not a name")
    await objects.use("q", "a", "b")
    assert (objects.started, objects.changed, elapsed()) == (["a", "b"], ["p", "q"], 2)
    assert objects.cache.get("p", "ConfigMap", "ns", "Not a name") is None
    assert not objects.problem("q", "a") and objects.problem("p", "b")
    await objects.use("r", "c", ROOT_CA)
    assert "share of this node's watches" in objects.problem("r", "c") and not objects.problem("r", ROOT_CA)
    objects.cache.forget("q")
    objects.cache.forget("r")
    await objects.use("r", "c")
    assert not objects.problem("p", "a") and not objects.problem("r", "c") and len(objects.watching) == 2
    await objects.cache.close()
    assert not objects.watching and objects.client.close.called


@on_jumping_clock
async def test_an_object_that_does_not_fit_is_read_again_only_when_there_is_room(monkeypatch):
    objects = Objects(monkeypatch, memory=2 * LARGE, a=LARGE, b=LARGE, **{ROOT_CA: 3 * LARGE})
    await objects.use("p", "a")
    for _ in range(2):
        await objects.use("q", "b")
        assert "share of this node's memory" in objects.problem("q", "b") and objects.started == ["a", "b"]
    objects.cache.forget("p")
    assert objects.problem("q", "b").endswith("it has not been read yet")
    for _ in range(2):
        await objects.use("q", "b")
    assert not objects.problem("q", "b") and (objects.started, len(objects.watching)) == (["a", "b", "b"], 1)
    await objects.use("q", ROOT_CA)
    assert not objects.problem("q", ROOT_CA)


@on_jumping_clock
async def test_one_pods_limit_does_not_keep_an_object_from_another(monkeypatch):
    monkeypatch.setattr(referenced_objects, "POD_BYTES_MAX", 2 * LARGE)
    objects = Objects(monkeypatch, a=LARGE, b=LARGE)
    await objects.use("p", "a")
    await objects.use("p", "b")
    assert "the pod's ConfigMaps and Secrets are larger" in objects.problem("p", "b")
    await objects.use("q", "b")
    assert not objects.problem("q", "b")


@on_jumping_clock
async def test_an_object_that_cannot_be_read_is_named(monkeypatch):
    objects = Objects(monkeypatch)
    with pytest.raises(TimeoutError, match='could not read ConfigMap "slow" from the API within 30 s'):
        await objects.use("p", "slow")
    assert objects.problem("p", "slow").endswith("it has not been read yet")
    wanted = {("ConfigMap", "slow"), ("Secret", "s")}
    secrets = ObjectsOfKind(objects.cache, {"metadata": {"uid": "p", "namespace": "ns"}}, wanted, "Secret")
    assert (list(secrets), len(secrets), secrets.get("slow")) == (["s"], 1, None)


async def test_only_tokens_of_another_key_or_of_a_forgotten_pod_are_renewed_early(monkeypatch):
    async def tokens():
        pods = ({"metadata": {"uid": uid, "name": uid, "namespace": "ns"}, "spec": {}} for uid in "pq")
        return [(await cache.get(pod, "", 3600)).value for pod in pods]

    monkeypatch.setattr(referenced_objects, "key_id_of_token", lambda token: token[:3])
    issued = (
        {"token": each, "expirationTimestamp": "1970-01-01T01:00:00Z"} for each in ("old1", "new2", "new3", "new4")
    )
    cache = TokenCache(AsyncMock(create=AsyncMock(side_effect=[{"status": each} for each in issued])), lambda: 1.0)
    assert await tokens() == await tokens() == ["old1", "new2"]
    assert [cache.is_signed_by_other_key(uid, "", 3600, "new") for uid in "pqr"] == [True, False, False]
    assert cache.expire_unless_signed_by("new") == {"p"}
    assert await tokens() == ["new3", "new2"]
    cache.forget("q")
    assert await tokens() == ["new3", "new4"]


def test_a_deleted_service_gives_no_more_variables():
    services = LinkedServices()
    metadata = dict.fromkeys(("namespace", "name", "uid", "resourceVersion"), "a")
    services.on_change(("a", "a"), {"metadata": metadata, "spec": {"clusterIP": "10.0.0.1", "selector": {}}})
    assert services.objects["a", "a"]["spec"] == {"clusterIP": "10.0.0.1", "ports": []}
    services.on_change(("a", "a"), None)
    assert not services.objects
