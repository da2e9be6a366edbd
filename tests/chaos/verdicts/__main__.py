"""Plans seeded changes on three hosts with real containers and Traefik, makes them, and judges the plans' verdicts.

Every fourth seed is an everyday change. It needs root, a C compiler and Docker Compose.
"""

import argparse
import os
import shutil
import tempfile
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

from tests.chaos.verdicts.runner import describe, run_seeds, totals
from tests.chaos.verdicts.site import running_site
from tests.chaos.verdicts.trial import Setting
from tests.support import forked_commands
from tests.support.compose import search_path
from tests.support.processes import exit_on_sigterm

SEED_COUNT = 400


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh verdicts", description=__doc__)
    parser.add_argument(
        "first", type=int, nargs="?", help=f"the first seed, or the only one (default: 1 to {SEED_COUNT})"
    )
    parser.add_argument("last", type=int, nargs="?", help="the last seed")
    parser.add_argument("--seeds", type=int, nargs="+", metavar="SEED", help="these seeds instead of a range")
    parser.add_argument("--jobs", type=int, default=12, help="how many changes run at once (default: 12)")
    parser.add_argument("--make-all", action="store_true", help="make each change that is not cleared, not a sample")
    parser.add_argument("--verbose", action="store_true", help="also print the commands of seeds that pass")
    arguments = parser.parse_args()
    if arguments.first is None:
        arguments.first, arguments.last = 1, SEED_COUNT
    elif arguments.last is None:
        arguments.last = arguments.first
    if not 0 <= arguments.first <= arguments.last or arguments.jobs < 1:
        parser.error("expected 0 <= first <= last, and at least one job")
    return arguments


def main() -> int:
    arguments = parse()
    exit_on_sigterm()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ["PATH"] = search_path()
    settings = [Setting.of(seed) for seed in arguments.seeds or range(arguments.first, arguments.last + 1)]
    if arguments.make_all:
        settings = [replace(each, is_sampled=True) for each in settings]
    results = []
    folder = Path(tempfile.mkdtemp(prefix="verdicts-")).resolve()
    with ExitStack() as stack:
        site = stack.enter_context(running_site(folder))
        forked_commands.server = stack.enter_context(closing(forked_commands.ForkServer()))
        # A signal to the process group also ends the fork server, and the hosts must still be shut down.
        stack.callback(setattr, forked_commands, "server", None)
        began = time.monotonic()
        for result in stack.enter_context(closing(run_seeds(site, settings, arguments.jobs))):
            results.append(result)
            print(describe(result, is_verbose=arguments.verbose), flush=True)
        lines, is_met = totals(results)
        print(*lines, f"the changes took {time.monotonic() - began:.0f} s", sep="\n", flush=True)
    shutil.rmtree(folder)
    return 0 if is_met else 1


if __name__ == "__main__":
    raise SystemExit(main())
