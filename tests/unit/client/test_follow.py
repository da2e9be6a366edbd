"""Goal: a follower tells its user what the core reports, and waiting ends the core's work when it is cancelled.
Method: a core that is only a record of its calls."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from knarr.client import wire
from knarr.client.follow import Follower
from knarr.client.looping import AsyncioWire, completion_queue
from knarr.client.resources import PODS

from tests.support.jumping_clock import elapsed, on_jumping_clock


async def cancel(task):
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()


@pytest.mark.parametrize(
    ("notification", "expected"),
    [("changed", (1, False, False, 0, "")), ("synced", (0, True, True, 0, "")), ("failed", (0, False, True, 1, "why"))],
)
@pytest.mark.parametrize(("list_accept", "sent"), [("", "object"), ("list", "list")])
async def test_a_follower_shows_what_the_core_reports_until_it_is_cancelled(notification, expected, list_accept, sent):
    client, changed = Mock(), Mock()
    follower = Follower(client, PODS, "view", changed, accept="object", list_accept=list_accept, namespace="n")
    task = asyncio.create_task(follower.run())
    await asyncio.sleep(0)
    (_, view, notify, path), options = client.transport.follow.call_args
    assert (view, path, options["list_accept"]) == ("view", "/api/v1/namespaces/n/pods", sent)
    notify(notification, "why")
    flags = (follower.synced.is_set(), follower.attempted.is_set())
    assert (changed.call_count, *flags, follower.failures, follower.last_error) == expected
    pending = client.transport.follow.return_value
    assert not task.done() and not pending.cancel.called
    await cancel(task)
    assert pending.cancel.called


async def test_a_cancelled_call_is_cancelled_in_the_core():
    method = Mock()
    task = asyncio.create_task(AsyncioWire().do(method))
    await asyncio.sleep(0)
    await cancel(task)
    assert method.return_value.cancel.called
    assert method.call_args.args[0][0] is completion_queue(asyncio.get_running_loop())


@on_jumping_clock
async def test_each_wire_sleeps_in_its_own_way(monkeypatch):
    slept = []
    monkeypatch.setattr(wire, "time", SimpleNamespace(sleep=slept.append))
    await AsyncioWire().sleep(3)
    await wire.Blocking().sleep(4)
    assert (elapsed(), slept) == (3, [4])


def test_a_coroutine_that_needs_a_loop_is_closed_and_named():
    work = asyncio.sleep(0)
    with pytest.raises(RuntimeError, match="needs an event loop"):
        wire.finish(work)
    assert work.cr_frame is None


def test_an_abandoned_iteration_closes_its_source():
    closed = []

    async def chunks():
        try:
            for chunk in (b"a\nb", b"c\n", b"d"):
                yield chunk
        finally:
            closed.append(True)

    source = chunks()
    items = wire.iterate_blocking(source)
    assert next(items) == b"a\nb"
    items.close()
    assert closed == [True]
    assert list(wire.iterate_blocking(wire.split_lines(chunks()))) == [b"a", b"bc", b"d"]
