"""Goal: an informer lists, resumes, backs off and reports its failures as its module says. Method: a scripted server,
in skipped time, without jitter."""

import asyncio
import json
from contextlib import asynccontextmanager, suppress
from itertools import pairwise
from types import SimpleNamespace

import pytest
from knarr.client import informer
from knarr.client.errors import ConnectionFailed, Expired, Forbidden, ServerTimeout, ServiceUnavailable, TooManyRequests
from knarr.client.informer import Informer, ObjectSink, VersionSink
from knarr.client.large_events import LARGE_BYTES
from knarr.client.resources import PODS

from tests.support.jumping_clock import elapsed, on_jumping_clock

FORBIDDEN = Forbidden(403, "Forbidden", "no")
DOWN = ConnectionFailed("down")
EXPIRED = Expired(410, "Expired", "too old")
TOO_LARGE = ServerTimeout(504, "Timeout", "later", {"causes": [{"reason": "x"}, {"reason": "ResourceVersionTooLarge"}]})
FROM_CACHE = {"resourceVersion": "0", "resourceVersionMatch": "NotOlderThan"}


def pod(name, revision, uid="u", size=0):
    return {"metadata": {"name": name, "namespace": "n", "uid": uid, "resourceVersion": str(revision)}, "x": "x" * size}


def encode(value):
    return json.dumps(value, separators=(",", ":")).encode()


def event(kind, item):
    return encode({"type": kind, "object": item}) + b"\n"


def page(revision, *items, token=""):
    metadata = {"resourceVersion": str(revision), "continue": token}
    return encode({"kind": "PodList", "apiVersion": "v1", "metadata": metadata, "items": items})


class Server:
    """Each watch is a list of chunks, pauses and errors. After the last one, a watch stays silent."""

    def __init__(self, lists=(), watches=()):
        self.lists = list(lists)
        self.watches = list(watches)
        self.listed = []
        self.watched = []
        self.watched_at = []
        self.accepted = set()

    async def request(self, _method, _path, *, params, accept):
        self.listed.append(dict(params))
        self.accepted.add(("list", accept))
        return self.lists.pop(0) if self.lists else page(1)

    async def stream(self, _path, *, params, accept):
        self.watched.append(params)
        self.watched_at.append(elapsed())
        self.accepted.add(("watch", accept))
        for step in self.watches.pop(0) if self.watches else [1e6]:
            if isinstance(step, Exception):
                raise step
            if isinstance(step, bytes):
                yield step
            else:
                await asyncio.sleep(step)

    def pauses(self):
        return [round(later - earlier, 3) for earlier, later in pairwise(self.watched_at)]


def create(server, sink=None, **options):
    created = Informer(server, PODS, sink or ObjectSink(), **options)
    created._random = SimpleNamespace(random=lambda: 0.0, randrange=lambda _: 7)
    return created


@asynccontextmanager
async def running(subject):
    task = asyncio.create_task(subject.run())
    yield subject
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


async def follow(server, sink=None, **options):
    async with running(create(server, sink, **options)) as subject:
        await asyncio.sleep(1000)
    return subject


@pytest.mark.parametrize("consistent", [False, True])
@pytest.mark.parametrize("error", [EXPIRED, TOO_LARGE], ids=["expired", "restored"])
@on_jumping_clock
async def test_only_the_first_list_may_be_old_and_a_new_one_removes_what_is_gone(consistent, error):
    lists = [page(5, pod("a", 1), token="more"), page(5, pod("b", 2)), page(9, pod("b", 2))]
    server, sink = Server(lists, [[error]]), ObjectSink()
    subject = await follow(server, sink, consistent=consistent, page=1, label_selector="a=b")
    plain = {"labelSelector": "a=b", "limit": "1"}
    assert server.listed == [plain if consistent else plain | FROM_CACHE, plain | {"continue": "more"}, plain]
    assert [each["resourceVersion"] for each in server.watched] == ["5", "9"]
    assert (list(sink.objects), server.pauses()) == ([("n", "b")], [0.8])
    assert subject.synced.is_set() and subject.failures == 0


@on_jumping_clock
async def test_a_list_that_failed_halfway_does_not_keep_its_objects():
    class Breaking(Server):
        async def request(self, *arguments, params, accept):
            if "continue" in params:
                raise DOWN
            return await super().request(*arguments, params=params, accept=accept)

    sink = ObjectSink()
    await follow(Breaking([page(5, pod("a", 1), token="more"), page(6, pod("b", 2))]), sink)
    assert list(sink.objects) == [("n", "b")]


@on_jumping_clock
async def test_a_watch_resumes_after_its_last_whole_event():
    bookmark = event("BOOKMARK", {"metadata": {"resourceVersion": "8"}})
    added, torn = event("ADDED", pod("a", 7)), event("ADDED", pod("b", 9))[:20]
    server, sink = Server(watches=[[added[:9], added[9:], torn, DOWN], [bookmark]]), ObjectSink()
    await follow(server, sink, changed_fields=("spec", "status"))
    assert [each["resourceVersion"] for each in server.watched] == ["1", "7", "8"]
    fixed = {"watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": "307", "changedFields": "spec,status"}
    assert server.watched[0] == fixed | {"resourceVersion": "1"}
    assert (list(sink.objects), len(server.listed)) == ([("n", "a")], 1)


@pytest.mark.parametrize(("list_accept", "expected"), [("", "object"), ("list", "list")])
@on_jumping_clock
async def test_lists_may_have_their_own_media_type(list_accept, expected):
    server = Server()
    await follow(server, accept="object", list_accept=list_accept)
    assert server.accepted == {("list", expected), ("watch", "object")}


@pytest.mark.parametrize(
    ("watches", "urgent", "pauses"),
    [
        ([[DOWN]] * 8, False, [0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 30, 30]),
        ([[DOWN]] * 4, True, [0.8, 1.6, 2, 2]),
        ([[ServiceUnavailable(503, "", "")]] * 4, True, [0.8, 1.6, 2, 2]),
        ([[FORBIDDEN]] * 4, True, [0.8, 1.6, 3.2, 6.4]),
        ([[TooManyRequests(429, "", "", None, 7)], [TooManyRequests(429, "", "")]], False, [7, 1.6]),
        ([[DOWN], [DOWN], [6, DOWN], [3, DOWN]], False, [0.8, 1.6, 6.2, 3.4]),
        ([[]] * 102, False, [0] * 100 + [0.8, 1.6]),
        ([[2]] * 102, False, [2] * 102),
        ([[]] * 100 + [[6], []], False, [0] * 100 + [6, 0]),
    ],
    ids=["down", "urgent", "urgent 503", "urgent 403", "429", "worked", "short", "not short", "short, then working"],
)
@on_jumping_clock
async def test_the_pauses_between_watches(watches, urgent, pauses):
    server = Server(watches=watches)
    await follow(server, urgent=urgent)
    assert server.pauses() == pauses


@pytest.fixture
def health(monkeypatch):
    reported = []
    monkeypatch.setattr(informer, "report_member_health", lambda _name, _member, why: reported.append((elapsed(), why)))
    return reported


@on_jumping_clock
async def test_failures_are_reported_after_twenty_seconds_until_a_watch_lasts(health):
    changes = []
    subject = create(Server(watches=[[FORBIDDEN]] * 6), on_error_change=lambda: changes.append(subject.error))
    async with running(subject):
        await asyncio.sleep(100)
    assert health == [(24.8, str(FORBIDDEN)), (51.4, None), (100, None)]
    assert (changes, subject.failures) == ([FORBIDDEN, None], 6)


@on_jumping_clock
async def test_short_series_of_failures_do_not_add_up(health):
    changes = []
    await follow(Server(watches=[[DOWN], [60, DOWN], [60, DOWN]]), on_error_change=lambda: changes.append(1))
    assert (health, changes) == ([(1000, None)], [])


def recording_sink(**options):
    seen = []

    def handler(kind, item, before):
        seen.append((kind, item["metadata"]["resourceVersion"], before and before["metadata"]["resourceVersion"]))

    return ObjectSink(handler, **options), seen


def relist(sink, *items):
    sink.begin()
    sink.page(page(100, *items))
    sink.finish("100")


@pytest.mark.parametrize(
    ("listed", "objects", "versions"),
    [
        ([pod("a", 1)], [], []),
        ([pod("a", 2)], [("MODIFIED", "2", "1")], ["2"]),
        ([pod("a", 2, "new")], [("DELETED", "1", "1"), ("ADDED", "2", None)], [None, "2"]),
        ([], [("DELETED", "1", "1")], [None]),
    ],
    ids=["unchanged", "changed", "recreated", "deleted"],
)
def test_a_new_list_reports_only_what_has_changed(listed, objects, versions):
    sink, seen = recording_sink()
    seen_versions = []
    version_sink = VersionSink(lambda _key, item: seen_versions.append(item and item["metadata"]["resourceVersion"]))
    for each in (sink, version_sink):
        relist(each, pod("a", 1))
        relist(each, *listed)
    assert seen == [("ADDED", "1", None), *objects]
    assert seen_versions == ["1", *versions]
    assert sink.objects.keys() == version_sink.versions.keys() == ({("n", "a")} if listed else set())


def test_a_deletion_is_reported_once_with_its_last_state():
    sink, seen = recording_sink()
    keys = []
    for each in (sink, VersionSink(lambda key, item: keys.append((key, bool(item)))), ObjectSink()):
        assert each.chunk(event("ADDED", pod("a", 1)) + b"\n" + event("DELETED", pod("a", 2)) * 2) == "2"
    assert seen == [("ADDED", "1", None), ("DELETED", "2", "1")]
    assert keys == [(("n", "a"), True), (("n", "a"), False)]


def test_clearing_reports_all_objects_as_gone_even_during_a_list():
    gone = []
    sink = VersionSink(lambda key, item: item or gone.append(key))
    sink.page(page(1, pod("a", 1)))
    sink.clear()
    assert (gone, sink.versions) == ([("n", "a")], {})


class Attributes(dict):
    pass


@pytest.mark.parametrize(
    "body",
    [
        page(5, pod("a", 1), pod("b", 2), token="t"),
        page(5, pod("a", 1), pod("b", 2), token="t").replace(b'"},{', b'"} ,\n{'),
        json.dumps(json.loads(page(5, pod("a", 1), pod("b", 2), token="t")), sort_keys=True).encode(),
    ],
    ids=["compact", "spaced", "another order"],
)
def test_listed_objects_get_their_kind_and_class(body):
    sink = ObjectSink(objects=Attributes)
    assert sink.page(body) == ("5", "t")
    assert list(sink.objects.values()) == [
        each | {"kind": "Pod", "apiVersion": "v1"} for each in (pod("a", 1), pod("b", 2))
    ]
    assert type(sink.objects["n", "a"]["metadata"]) is Attributes


def test_a_sink_stores_only_the_parts_to_keep():
    sink = ObjectSink(keep=lambda item: {"metadata": item["metadata"]})
    sink.chunk(event("ADDED", pod("a", 1)))
    assert list(sink.objects["n", "a"]) == ["metadata"]


def test_an_error_event_is_raised():
    with pytest.raises(Expired):
        ObjectSink().chunk(event("ERROR", {"code": 410}))


def test_only_a_sink_that_parses_can_be_paced():
    with pytest.raises(TypeError, match="needs an ObjectSink"):
        Informer(Server(), PODS, object(), paced=True)
    assert not Informer(Server(), PODS, object()).synced.is_set()


def large(kind, name, revision):
    return event(kind, pod(name, revision, size=LARGE_BYTES))


@pytest.mark.parametrize(("paced", "expected"), [(True, ["2"]), (False, ["1", "2"])])
@on_jumping_clock
async def test_a_paced_informer_skips_outdated_large_events(paced, expected):
    sink, seen = recording_sink()
    await follow(Server(watches=[[large("ADDED", "a", 1) + large("MODIFIED", "a", 2)]]), sink, paced=paced)
    assert [revision for _, revision, _ in seen] == expected


@on_jumping_clock
async def test_large_events_wait_while_their_informer_is_stopped_and_end_with_a_new_list():
    sink, seen = recording_sink()

    class Stopping(Server):
        async def stream(self, *_arguments, **_options):
            yield large("ADDED", "a", 2)
            raise asyncio.CancelledError

    subject = create(Stopping(), sink, paced=True)
    with suppress(asyncio.CancelledError):
        await subject.run()
    await asyncio.sleep(10)
    assert seen == []
    subject._client = Server()
    async with running(subject):
        await asyncio.sleep(10)
        assert seen == [("ADDED", "2", None)]
        sink.chunk(large("ADDED", "b", 3))
        sink.begin()
        await asyncio.sleep(10)
        sink.chunk(large("DELETED", "a", 4))
        assert seen[1:] == [("DELETED", "4", "2")]
        sink.chunk(large("ADDED", "c", 5))
        await asyncio.sleep(10)
    assert list(sink.objects) == [("n", "c")]


@on_jumping_clock
async def test_a_large_event_that_fails_does_not_stop_the_others_and_one_without_a_namespace_never_waits():
    sink = ObjectSink(lambda _kind, item, _before: item["metadata"]["name"] == "a" and 1 / 0)
    sink.enable_pacing()
    sink.chunk(
        large("ADDED", "a", 1) + large("ADDED", "b", 2) + large("ADDED", "c", 3).replace(b'"namespace":"n",', b"")
    )
    assert list(sink.objects) == [("", "c")]
    await asyncio.sleep(10)
    assert ("n", "b") in sink.objects
