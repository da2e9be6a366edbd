"""Goal: at most one candidate holds a Lease, and another takes over as early as is safe, also with a substitute Lease.
Method: a server of Leases in memory, in skipped time."""

import asyncio
import signal
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.client.errors import Conflict, ConnectionFailed, Forbidden
from knarr.controllers.runtime import lease
from knarr.controllers.runtime.lease import Election, LostLease, run_as_leader
from knarr.operators.election import ElectionWithSubstitute

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.support.memory_api import MemoryApi


class Client(MemoryApi):
    """One user's access to the Leases, which all users share."""

    def __init__(self, leases, forbidden=""):
        super().__init__()
        self.objects = leases
        self.forbidden = forbidden
        self.error = None
        self.reads = []

    async def before(self, verb, resource, name):
        if verb != "get":
            return
        self.reads.append(name)
        if self.error is TimeoutError:
            await asyncio.sleep(1e6)
        if self.error or name == self.forbidden:
            raise self.error or Forbidden(403, "Forbidden", "denied")


def specs(leases):
    return {each["metadata"]["name"]: each["spec"] for each in leases.values()}


def holders(leases):
    return {name: spec["holderIdentity"] for name, spec in specs(leases).items()}


@pytest.mark.parametrize(("end", "taken_at"), [("crash", 16), ("release", 0), ("change", 22)])
@on_jumping_clock
async def test_a_lease_is_taken_over_once_it_is_free_or_unchanged_for_its_duration(end, taken_at):
    leases = {}
    first, second = (Election(Client(leases), "lock", name) for name in "ab")
    await first.acquire()
    await second.release()
    assert (holders(leases), first.is_held(), first.last_error) == ({"lock": "a"}, True, "")
    if end == "release":
        await first.release()
    if end == "change":
        asyncio.get_running_loop().call_later(5, specs(leases)["lock"].update, {"renewTime": "later"})
    await second.acquire()
    await second._try_acquire_or_renew()
    assert (elapsed(), holders(leases), specs(leases)["lock"]["leaseTransitions"]) == (taken_at, {"lock": "b"}, 1)
    assert first.is_held() is (end == "release")


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (Conflict(409, "", ""), ""),
        (TimeoutError, "the server did not respond"),
        (ConnectionFailed("down"), "down"),
        (Forbidden(403, "", "denied"), "roles(..., lease='lock')"),
    ],
)
@on_jumping_clock
async def test_a_holder_stops_ten_seconds_after_its_last_renewal(error, said):
    client = Client({})
    holder = Election(client, "lock", "a")
    await holder.acquire()
    asyncio.get_running_loop().call_later(5, setattr, client, "error", error)
    await asyncio.sleep(0.5)
    if error is TimeoutError:
        asyncio.get_running_loop().call_later(5, asyncio.ensure_future, holder._try_acquire_or_renew())
    with pytest.raises(LostLease):
        await holder._renew()
    assert elapsed() == 14.5 and holder.last_error.endswith(said) and bool(said) is bool(holder.last_error)


@pytest.mark.parametrize(
    ("ending", "error", "steps"),
    [
        ("stop while waiting", None, ["acquire", "release"]),
        ("stop", None, ["acquire", "hold", "work", "release"]),
        ("hold", LostLease, ["acquire", "hold", "work", "release"]),
        ("work", OSError, ["acquire", "hold", "work", "release"]),
    ],
)
@on_jumping_clock
async def test_the_work_has_ended_before_the_lease_is_released(ending, error, steps):
    ended, stop = [], asyncio.Event()

    def step(name, seconds):
        async def run():
            try:
                await asyncio.sleep(1 if name == ending else seconds)
                if name == ending:
                    raise error
            finally:
                ended.append(name)

        return run

    acquire = step("acquire", 100 if ending == "stop while waiting" else 0)
    candidate = Mock(acquire=acquire, hold=step("hold", 100), release=step("release", 1))
    asyncio.get_running_loop().call_later(10, stop.set)
    [result] = await asyncio.gather(run_as_leader(candidate, stop, step("work", 100)), return_exceptions=True)
    assert (type(result), sorted(ended[:-1]) + ended[-1:]) == (error or type(None), steps)
    assert elapsed() == (2 if error else 11) and asyncio.all_tasks() == {asyncio.current_task()}


async def test_both_signals_stop_the_main_thread_only(monkeypatch):
    loop = Mock()
    with monkeypatch.context() as patch:
        patch.setattr(lease, "asyncio", Mock(get_running_loop=lambda: loop))
        patch.setattr(lease, "threading", Mock(current_thread=lambda: "worker", main_thread=lambda: "main"))
        lease.stop_on_signals()
        lease.threading.current_thread = lambda: "main"
        stop = lease.stop_on_signals()
    handlers = [call.args for call in loop.add_signal_handler.call_args_list]
    assert handlers == [(signal.SIGTERM, stop.set), (signal.SIGINT, stop.set)]


def candidate(leases, identity, forbidden="", name="lock"):
    return ElectionWithSubstitute(Client(leases, forbidden), name, identity, "account")


@on_jumping_clock
async def test_a_forbidden_lease_gets_a_substitute_that_is_free_only_after_its_duration(caplog):
    leases = {}
    first = candidate(leases, "a", "lock")
    await first.acquire()
    assert await first._try_acquire_or_renew()
    assert (elapsed(), holders(leases)) == (18, {"account": "a"})
    assert sum("a substitute is used" in each.message for each in caplog.records) == 1
    assert "could be active at the same time" in caplog.text
    other = candidate(leases, "b", "other", name="other")
    assert not await other._try_acquire_or_renew() and "denied" in other.last_error
    await first.release()
    assert holders(leases) == {"account": ""}


@on_jumping_clock
async def test_a_candidate_that_loses_access_to_the_substitute_waits_until_its_holder_has_stopped():
    leases = {}
    await candidate(leases, "a", "lock").acquire()
    second = candidate(leases, "b")
    assert not await second._try_acquire_or_renew()
    second._client.forbidden = "account"
    await second.acquire()
    assert (elapsed(), holders(leases)) == (18 + 16, {"account": "a", "lock": "b"})
    second._client.reads.clear()
    assert await second._try_acquire_or_renew() and second._client.reads == ["lock"]


@on_jumping_clock
async def test_a_holder_of_both_goes_on_without_the_substitute():
    leases = {}
    await candidate(leases, "a", "lock")._try_acquire_or_renew()
    holder = candidate(leases, "b")
    await holder.acquire()
    holder._client.forbidden = "account"
    assert await holder._try_acquire_or_renew()
    await holder.release()
    assert holders(leases) == {"account": "b", "lock": ""}


@on_jumping_clock
async def test_a_holder_stops_at_once_when_a_substitute_appears():
    leases = {}
    holder = candidate(leases, "a")
    await holder.acquire()
    await candidate(leases, "b", "lock")._try_acquire_or_renew()
    assert not await holder._try_acquire_or_renew() and not holder.is_held()


async def test_a_lease_that_may_only_be_updated_is_created_that_way():
    client = AsyncMock()
    client.create.side_effect = Forbidden(403, "", "")
    assert await Election(client, "lock", "a")._create({}) and client.update.called
