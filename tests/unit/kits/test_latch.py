"""Goal: a latch loses no wake-up. Method: it is set just as a wait is cancelled or times out."""

import asyncio

from knarr.kits.tasks import Latch


async def test_a_wait_clears_the_latch():
    latch = Latch()
    latch.set()
    latch.set()
    assert [await latch.wait(0), await latch.wait(0)] == [True, False]


async def test_a_cancelled_wait_leaves_the_latch_set():
    latch = Latch()
    waiting = asyncio.create_task(latch.wait(60))
    await asyncio.sleep(0)
    waiting.cancel()
    latch.set()
    await asyncio.wait([waiting])
    assert await latch.wait(0)


async def test_a_wait_sees_a_latch_that_is_set_just_after_its_timeout():
    latch = Latch()
    waiting = asyncio.create_task(latch.wait(0))
    await asyncio.sleep(0)
    asyncio.get_running_loop().call_later(0, latch.set)
    assert await waiting
