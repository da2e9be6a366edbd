"""Makes bad releases on one host and on three, with `compose up` and with `apply --atomic`, while clients write.
Then it makes good releases in a row, beside busy processes, on the last cluster.

It needs root, a C compiler and Docker Compose.
"""

import argparse
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from tests.chaos.releases.application import WAYS
from tests.chaos.releases.causes import CAUSES, select
from tests.chaos.releases.judge import Result, describe
from tests.chaos.releases.runner import run_causes
from tests.chaos.releases.series import busy_host, run_series
from tests.chaos.releases.trial import load_images
from tests.chaos.verdicts.site import Site, running_site
from tests.support import forked_commands
from tests.support.compose import search_path
from tests.support.processes import exit_on_sigterm

GOOD = "good"
BUSY_PER_CORE = 4


def parse() -> argparse.Namespace:
    names = ", ".join(each.name for each in CAUSES)
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh releases", description=__doc__, epilog=f"causes: {names}")
    busy = BUSY_PER_CORE * len(os.sched_getaffinity(0))
    parser.add_argument("names", nargs="*", metavar="CAUSE", help=f"only these; `{GOOD}` is the good releases")
    parser.add_argument("--hosts", type=int, choices=(1, 3), help="only this cluster")
    parser.add_argument("--way", choices=WAYS, help="only this command")
    parser.add_argument("--count", type=int, default=100, help="good releases with each command (default: 100)")
    parser.add_argument("--busy", type=int, default=busy, help=f"busy processes (default: {BUSY_PER_CORE} a core)")
    parser.add_argument("--jobs", type=int, default=8, help="how many bad releases run at once (default: 8)")
    parser.add_argument("--verbose", action="store_true", help="also print the commands of releases that pass")
    arguments = parser.parse_args()
    if arguments.jobs < 1 or arguments.count < 0 or arguments.busy < 0:
        parser.error("expected at least one job, and no negative number")
    try:
        names = [each for each in arguments.names if each != GOOD]
        arguments.causes = select(names) if names or not arguments.names else []
    except KeyError as error:
        parser.error(f"unknown cause {error}")
    if arguments.names and GOOD not in arguments.names:
        arguments.count = 0
    return arguments


def trials(site: Site, arguments: argparse.Namespace, *, is_last: bool) -> Iterator[Result]:
    ways = [arguments.way] if arguments.way else WAYS
    yield from run_causes(site, arguments.causes, ways, arguments.jobs)
    if is_last and arguments.count:
        with busy_host(arguments.busy), ThreadPoolExecutor() as pool:
            yield from pool.map(lambda way: run_series(site, way, arguments.count), ways)


def run_cluster(folder: Path, host_count: int, arguments: argparse.Namespace, *, is_last: bool) -> list[str]:
    """Returns the names of the trials that have failed."""
    began = time.monotonic()
    failed = []
    passed_count = 0
    folder.mkdir()
    print(f"== hosts: {host_count}", flush=True)
    with running_site(folder, host_count=host_count) as site, ExitStack() as stack:
        load_images(site)
        forked_commands.server = stack.enter_context(closing(forked_commands.ForkServer()))
        # A signal to the process group also ends the fork server, and the hosts must still be shut down.
        stack.callback(setattr, forked_commands, "server", None)
        for result in stack.enter_context(closing(trials(site, arguments, is_last=is_last))):
            print(describe(result, is_verbose=arguments.verbose), flush=True)
            passed_count += not result.faults
            if result.faults:
                failed.append(f"{result.name} --way {result.way} --hosts {host_count}")
    print(f"{passed_count} passed and {len(failed)} failed in {time.monotonic() - began:.0f} s", flush=True)
    return failed


def main() -> int:
    arguments = parse()
    exit_on_sigterm()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ["PATH"] = search_path()
    sizes = [arguments.hosts] if arguments.hosts else [1, 3] if arguments.causes else [3]
    folder = Path(tempfile.mkdtemp(prefix="releases-")).resolve()
    failed = []
    for size in sizes:
        failed += run_cluster(folder / str(size), size, arguments, is_last=size == sizes[-1])
    shutil.rmtree(folder)
    for each in failed:
        print(f"failed: {each}")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
