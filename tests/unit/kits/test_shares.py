"""Goal: a tenant that asks for everything leaves the others their share. Method: work that blocks until released."""

import asyncio
import threading

import pytest
from knarr.kits.shares import TENANT, FairBudget, FairRate, FairSlots, FairThreads


async def test_a_free_slot_goes_to_the_tenant_with_the_fewest() -> None:
    slots, entered = FairSlots(size=3, share=2), []

    async def hold(tenant: str) -> None:
        async with slots.hold(tenant):
            entered.append(tenant)
            await asyncio.Event().wait()

    tasks = [asyncio.create_task(hold(tenant)) for tenant in (*"aaabbc", "")]
    await asyncio.sleep(0)
    assert entered == ["a", "a", "b", ""]
    tasks[0].cancel()
    await asyncio.wait(tasks[:1])
    assert entered[4:] == ["c"]
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    async with asyncio.timeout(60), slots.hold("a"), slots.hold("a"), slots.hold("b"):
        assert len(entered) == 5, "cancelled waiters neither ran nor kept a slot"


async def test_blocked_threads_of_one_tenant_delay_only_its_own_calls() -> None:
    release, ran = threading.Event(), []
    with FairThreads(size=2, share=1, name="test") as threads:
        TENANT.set("a")
        threads.submit(release.wait, 60)
        abandoned, failing = threads.submit(ran.append, "a"), threads.submit(int, "x")
        TENANT.set("b")
        threads.submit(ran.append, "b").result(60)
        assert abandoned.cancel()
        release.set()
        with pytest.raises(ValueError, match="invalid literal"):
            failing.result(60)
    assert ran == ["b"]


async def test_only_the_tenant_in_debt_waits() -> None:
    rate = FairRate(per_second=10, burst=20, clock=lambda: 100.0)
    TENANT.set("a")
    rate.charge(50)
    TENANT.set("b")
    rate.charge(20)
    assert rate.delay() == 0
    TENANT.set("a")
    assert rate.delay() == 3


def test_a_tenant_gets_at_most_its_share_and_at_least_the_minimum() -> None:
    amounts = FairBudget(size=20, share=10, minimum=2)
    assert amounts.request("a", 1, 10) and not amounts.request("a", 2, 1)
    assert amounts.request("b", 1, 10) and not amounts.request("c", 1, 3)
    assert amounts.request("c", 1, 2)
    amounts.set("a", 1, 0)
    assert amounts.request("c", 1, 10)


async def test_a_debt_that_grows_during_a_wait_is_waited_for_too(monkeypatch) -> None:
    sleeps: list[float] = []
    rate = FairRate(per_second=1, burst=0, clock=lambda: sum(sleeps))

    async def sleep(seconds: float) -> None:
        if not sleeps:
            rate.charge(2, "a")
        sleeps.append(seconds)

    monkeypatch.setattr("knarr.kits.shares.asyncio.sleep", sleep)
    rate.charge(3, "a")
    await rate.wait("a")
    assert sleeps == [3, 2]
