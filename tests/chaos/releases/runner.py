"""Runs many bad releases side by side on one cluster. A copy that a release has left as it was serves the next one."""

import itertools
import traceback
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from queue import Empty, SimpleQueue

from tests.chaos.releases.application import Shop, Version
from tests.chaos.releases.causes import Cause, Expected
from tests.chaos.releases.judge import Result
from tests.chaos.releases.trial import RunningShop
from tests.chaos.verdicts.site import Site

#: These outcomes limit the seconds of failed requests. Trials side by side would measure the wait for a processor.
TIMED = (Expected.BACK_SOON, Expected.DATABASE_BACK_SOON)
_numbers = itertools.count(1)


def new_shop(site: Site, way: str, *, has_traefik: bool = True) -> RunningShop:
    return RunningShop(site, Shop(way, next(_numbers), has_traefik))


def run_causes(
    site: Site, causes: Sequence[Cause], ways: Sequence[str], jobs: int, *, has_traefik: bool = True
) -> Iterator[Result]:
    """Yields each result as its trial ends. The timed trials run last, one at a time."""
    idle: dict[str, SimpleQueue[RunningShop]] = defaultdict(SimpleQueue)
    pool = ThreadPoolExecutor(jobs)
    try:
        makers = {way: partial(new_shop, site, way, has_traefik=has_traefik) for way in ways}
        untimed = [each for each in causes if each.expected not in TIMED]
        futures = [pool.submit(_run_cause, cause, idle[way], makers[way]) for cause in untimed for way in ways]
        yield from (each.result() for each in as_completed(futures))
        timed = [each for each in causes if each.expected in TIMED]
        yield from (_run_cause(cause, idle[way], makers[way]) for cause in timed for way in ways)
    finally:
        pool.shutdown(cancel_futures=True)
    for shops in idle.values():
        while running := _take(shops):
            running.remove()


def _take(shops: SimpleQueue[RunningShop]) -> RunningShop | None:
    try:
        return shops.get_nowait()
    except Empty:
        return None


def _run_cause(cause: Cause, idle: SimpleQueue[RunningShop], new: Callable[[], RunningShop]) -> Result:
    is_usual = cause.has_check and not cause.has_migration
    used = _take(idle) if is_usual else None
    running = used or new()

    def first_version() -> Version:
        return running.shop.first_version(has_check=cause.has_check, has_migration=cause.has_migration)

    version = first_version()
    cause.change(version)
    is_good = cause.expected is Expected.RELEASED
    wanted = version if is_good else first_version()
    result = Result(cause.name, running.shop.way, cause.expected, cause.clue, wanted=wanted.web.tag)
    try:
        if not used:
            running.deploy(first_version())
        running.try_release(running.command(version, watch=cause.watch_seconds, timeout=cause.timeout_seconds), result)
    except AssertionError:
        result.error = traceback.format_exc()
    if is_usual and not is_good and not result.faults:
        idle.put(running)
    else:
        running.remove()
    return result
