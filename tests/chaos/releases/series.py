"""Good releases in a row. The clients never pause, and each release begins as soon as the last command has ended."""

import os
import subprocess
import time
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from tests.chaos.releases.application import FIRST, NEXT, Shop, Version
from tests.chaos.releases.causes import Expected
from tests.chaos.releases.judge import Result
from tests.chaos.releases.runner import new_shop
from tests.chaos.verdicts.site import Site

SLOW_STEP = 5
START_SECONDS = (3, 8, 25)
PROGRESS_STEP = 10


def good_version(shop: Shop, number: int) -> Version:
    """The steps have no common divisor, so a slow start comes with and without a check, and with one or two pods."""
    version = shop.first_version(has_check=number % 4 < 2)
    web = version.web
    web.tag = NEXT if number % 2 else FIRST
    web.env["RELEASE"] = f"good-{number}"
    web.replicas = 2 if number % 7 >= 4 else 1
    if number and number % SLOW_STEP == 0:
        web.env["START_SECONDS"] = str(START_SECONDS[number // SLOW_STEP % len(START_SECONDS)])
    return version


def run_series(site: Site, way: str, count: int) -> Result:
    result = Result(f"{count} good releases", way, Expected.RELEASED)
    running = new_shop(site, way)
    try:
        running.deploy(good_version(running.shop, 0))
        began = time.monotonic()
        with running.observed(result):
            for number in range(1, count + 1):
                version = good_version(running.shop, number)
                result.wanted = version.web.env["RELEASE"]
                result.code = running.run(running.command(version, watch=0), result).code
                result.seconds = time.monotonic() - began
                if result.code:
                    break
                if number % PROGRESS_STEP == 0:
                    failed_count = len(result.during.failures)
                    print(
                        f"{way}: {number} releases in {result.seconds:.0f} s, {failed_count} failed requests",
                        flush=True,
                    )
    except AssertionError:
        result.error = traceback.format_exc()
    running.remove()
    return result


@contextmanager
def busy_host(process_count: int) -> Iterator[None]:
    """Each process ends with the block, or with this process."""
    spin = f"while kill -0 {os.getpid()}; do :; done 2>/dev/null"
    with ExitStack() as stack:
        for _ in range(process_count):
            # In a session of its own, it gets as large a share of the CPU as a daemon.
            process = stack.enter_context(subprocess.Popen(["sh", "-c", spin], start_new_session=True))
            stack.callback(process.kill)
        yield
