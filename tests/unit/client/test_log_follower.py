"""Goal: a followed log has each line of its run exactly once, wherever the connection breaks. Method: a model of
kubelet's log endpoint behind an API server, with scripted faults, in skipped time."""

import asyncio
import time
from typing import NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.client.containers.log_follower import LogFollower, LogRequest
from knarr.client.errors import ApiError, BadRequest, ConnectionFailed, Forbidden, NotFound
from knarr.client.log_search import LogNotice
from knarr.client.protocol import WatchEvent
from knarr.kits.text.timestamps import format_nanoseconds, parse_time

from tests.support.jumping_clock import EPOCH, elapsed, on_jumping_clock

DOWN = ConnectionFailed("down")
RUNNING = {"containerID": "first", "state": {"running": {}}}
ENDED = {"containerID": "first", "state": {"terminated": {"containerID": "first"}}}
RESTARTED = {"containerID": "second", "state": {"running": {}}, "lastState": ENDED["state"]}
BACKING_OFF = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ENDED["state"]}


class Record(NamedTuple):
    second: float
    text: bytes  # A part of a line has no newline.


def lines(*texts, second=0):
    return [Record(second, f"{text}\n".encode()) for text in texts]


class Node:
    """One container. Each of `cuts` ends one response: after so many bytes, with an error or normally."""

    wire = asyncio

    def __init__(self, records=(), status=RUNNING, cuts=()):
        self.records = list(records)
        self.previous = None
        self.status = status  # None if the pod is deleted
        self.cuts = list(cuts)
        self.is_running = status is RUNNING
        self.error = None  # of all requests
        self.may_watch = True

    def pod(self):
        status = {"containerStatuses": [{"name": "c", **self.status}]} if self.status else {}
        metadata = {"namespace": "n", "name": "p", "uid": "u", "resourceVersion": "1"}
        return {"metadata": metadata, "spec": {"containers": [{"name": "c"}]}, "status": status}

    def exit(self):
        self.is_running = False
        self.status = ENDED

    async def get(self, *_):
        if self.error or self.status is None:
            raise self.error or NotFound(404, "NotFound", "no pod")
        return self.pod()

    async def watch(self, *_, **__):
        if not self.may_watch:
            raise Forbidden(403, "Forbidden", "no watch")
        await asyncio.sleep(0.25)
        yield WatchEvent("DELETED" if self.status is None else "MODIFIED", self.pod())

    async def stream(self, _path, *, params, accept, on_open):
        await self.get()
        records = self.previous if "previous" in params else self.records
        if records is None or ("waiting" in self.status.get("state", {}) and "lastState" not in self.status):
            raise BadRequest(400, "BadRequest", "no such container")
        on_open()
        left, error = self.cuts.pop(0) if self.cuts else (10**9, None)
        async for text in self._response(records, params):
            yield text[:left]
            left -= len(text)
            # A normal end of a plain read cannot be told from a complete one.
            if left <= 0 and (error or "follow" in params):
                break
            left = left if left > 0 else 10**9
        if self.error or error:
            raise self.error or error

    async def _response(self, records, params):
        since = time.time() - int(params.get("sinceSeconds", 10**9))
        if "sinceTime" in params:
            since = int(parse_time(params["sinceTime"]).timestamp())
        index = max(0, len(records) - int(params.get("tailLines", len(records))))
        is_line_start = True
        while not self.error:
            for second, text in records[index:]:
                stamp = format_nanoseconds(EPOCH * 10**9 + round(second * 1e9)).encode()
                if EPOCH + second >= since:
                    yield stamp + b" " + text if is_line_start else text
                is_line_start = text.endswith(b"\n")
                index += 1
            if "follow" not in params or not self.is_running or records is not self.records:
                return
            await asyncio.sleep(0.25)


async def follow(node, *script, **options):
    """The text of the log. The functions of the script are called a second apart; a number is a longer pause."""

    async def play():
        for step in script:
            await asyncio.sleep(1 if callable(step) else step)
            if callable(step):
                step()

    playing = asyncio.create_task(play())
    try:
        follower = LogFollower(node, node.pod(), LogRequest(container="c", **options))
        return b"".join([chunk async for chunk in follower.chunks()]).decode()
    finally:
        playing.cancel()


def change(node, **fields):
    return lambda: vars(node).update(fields)


def write(node, *texts):
    return lambda: node.records.extend(lines(*texts, second=elapsed()))


RECORDS = st.lists(
    st.tuples(st.sampled_from([0, 0, 0, 0.3, 3]), st.sampled_from([b"a\n", b"a\n", b"b c\n", b"\n", b"part"])),
    max_size=12,
)


@settings(deadline=None, max_examples=300)
@given(
    old=RECORDS,
    new=RECORDS,
    cuts=st.lists(st.tuples(st.integers(1, 300), st.just(DOWN)), max_size=8),
    tail=st.sampled_from([None, None, 0, 1, 3]),
)
def test_each_line_arrives_once_with_equal_timestamps_parts_and_any_cuts(old, new, cuts, tail):
    records, second = [], -100
    for step, text in [*old, (0, b"last old\n"), *new]:
        second += step
        records.append(Record(second, text))
    before, after = records[: len(old) + 1], records[len(old) + 1 :]

    @on_jumping_clock
    async def run():
        node = Node(before, cuts=cuts[:3])
        script = (10, change(node, cuts=cuts[3:], error=DOWN), lambda: node.records.extend(after))
        kept = b"".join(each.text for each in before).splitlines(keepends=True)
        kept = kept if tail is None else kept[max(0, len(kept) - tail) :]
        expected = b"".join([*kept, *(each.text for each in after)]).decode()
        assert await follow(node, *script, change(node, error=None), node.exit, tail=tail) == expected

    run()


@on_jumping_clock
async def test_lines_out_of_the_order_of_time_are_neither_lost_nor_repeated():
    node = Node([Record(-0.9, b"a\n"), Record(-0.95, b"b\n"), Record(-1.1, b"c\n")], cuts=[(70, DOWN)])
    assert await follow(node, node.exit) == "a\nb\nc\n"


@on_jumping_clock
async def test_a_stream_that_ends_normally_while_the_container_runs_is_resumed():
    node = Node(lines("a", "b"), cuts=[(40, None)])
    assert await follow(node, 10, write(node, "c"), node.exit) == "a\nb\nc\n"


@on_jumping_clock
async def test_timestamps_and_since_are_kept_over_an_outage():
    node = Node([*lines("old", second=-60), *lines("recent", second=-4)], cuts=[(1, DOWN)])
    node.error = DOWN
    text = await follow(node, 20, change(node, error=None), node.exit, since=5, timestamps=True)
    assert text == "2027-01-15T07:59:56.000000000Z recent\n"


@pytest.mark.parametrize("reason", ["ContainerCreating", "ImageCopyPending"])
@pytest.mark.parametrize("may_watch", [True, False])
@on_jumping_clock
async def test_the_log_waits_for_its_container_and_then_has_all_lines(may_watch, reason):
    node = Node(status={})
    node.may_watch = may_watch
    creating = change(node, status={"state": {"waiting": {"reason": reason}}})
    assert await follow(node, 100, creating, 100, write(node, "a", "b"), node.exit, tail=0) == "a\nb\n"


@on_jumping_clock
async def test_a_container_that_cannot_start_gives_the_nodes_error():
    with pytest.raises(BadRequest):
        await follow(Node(status={"state": {"waiting": {"reason": "ImagePullBackOff"}}}))
    assert elapsed() == 30.5


@pytest.mark.parametrize("statuses", ["containerStatuses", "initContainerStatuses"])
@on_jumping_clock
async def test_an_invalid_image_name_ends_the_wait_at_once(statuses):
    node = Node(status={"state": {"waiting": {"reason": "PodInitializing"}}})
    pod = node.pod()
    name = "c" if statuses == "containerStatuses" else "init"
    pod["status"][statuses] = [{"name": name, "state": {"waiting": {"reason": "InvalidImageName"}}}]
    node.pod = lambda: pod
    with pytest.raises(BadRequest, match="InvalidImageName"):
        await follow(node)
    assert elapsed() == 0


@on_jumping_clock
async def test_the_error_of_a_container_that_cannot_start_has_the_cause():
    node = Node(status={"state": {"waiting": {"reason": "CreateContainerConfigError", "message": "no secret"}}})
    with pytest.raises(BadRequest, match=r"no such container: no secret$"):
        await follow(node)
    node = Node(status={"state": {"waiting": {"reason": "PodInitializing"}}})
    inits = [{"name": f"i{code}", "state": {"terminated": {"exitCode": code}}} for code in (0, 3)]
    failed = node.pod()
    failed["status"] |= {"phase": "Failed", "initContainerStatuses": inits}
    node.pod = lambda: failed
    with pytest.raises(BadRequest, match=r"no such container: init container i3 exited with code 3$"):
        await follow(node)


@pytest.mark.parametrize("status", [RESTARTED, RUNNING], ids=["current status", "late status"])
@on_jumping_clock
async def test_a_run_that_was_replaced_during_an_outage_is_read_to_its_end(status):
    node = Node(lines("a"))
    restart = change(node, previous=node.records, records=lines("other", second=3), status=status, error=None)
    assert await follow(node, change(node, error=DOWN), write(node, "b"), restart) == "a\nb\n"


@on_jumping_clock
async def test_a_run_that_the_status_does_not_show_yet_is_followed_to_its_end():
    node = Node(lines("a"))
    node.previous = lines("other", second=-1)
    ended = change(node, is_running=False, status=RESTARTED | {"state": {"terminated": {"containerID": "second"}}})
    script = (change(node, error=DOWN), change(node, status=RESTARTED, error=None), write(node, "b"), ended)
    assert await follow(node, *script) == "a\nb\n"


@on_jumping_clock
async def test_a_run_that_has_ended_is_read_without_waiting_for_the_next():
    assert await follow(Node(lines("a"), status=BACKING_OFF)) == "a\n"
    node = Node(lines("a"), status=RESTARTED)
    node.previous = lines("before")
    assert (await follow(node, previous=True), elapsed()) == ("before\n", 0)


@on_jumping_clock
async def test_lines_that_were_rotated_away_give_a_warning():
    node = Node(lines("a"))
    rotate = change(node, records=lines("c", second=2), error=None)
    with pytest.warns(LogNotice, match="lines of container c of pod n/p may be missing") as caught:
        assert await follow(node, change(node, error=DOWN), rotate, write(node, "d"), node.exit) == "a\nc\nd\n"
    assert len(caught) == 1


@on_jumping_clock
async def test_a_deleted_pod_ends_its_log_and_is_an_error_if_lines_may_be_missing():
    node = Node(lines("a"))
    assert await follow(node, change(node, is_running=False), change(node, status=None)) == "a\n"
    node = Node(lines("a"))
    with pytest.raises(NotFound, match="pod n/p was deleted before its log was read to the end"):
        await follow(node, change(node, error=DOWN), change(node, status=None, error=None))


@on_jumping_clock
async def test_a_silent_log_survives_separate_outages_but_not_a_long_one():
    node = Node()
    outage = (change(node, error=ApiError(500, "", "no node")), 20, change(node, error=None), 20)
    with pytest.raises(ConnectionFailed):
        await follow(node, *outage, *outage, change(node, error=DOWN))
    assert 115 < elapsed() < 117
