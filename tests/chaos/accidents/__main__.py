"""Runs seeded sequences of accidents and cures on two hosts with real containers, and judges undo and restore.

It needs root, restic, rsync and Helm ($HELM, or tests/programs/get.sh installs it).
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from tests.chaos.accidents.runner import describe, run_seeds, totals
from tests.chaos.accidents.site import running_site
from tests.support import forked_commands
from tests.support.clusters import ROOT
from tests.support.processes import exit_on_sigterm

SEED_COUNT = 500


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh accidents", description=__doc__)
    parser.add_argument(
        "first", type=int, nargs="?", help=f"the first seed, or the only one (default: 1 to {SEED_COUNT})"
    )
    parser.add_argument("last", type=int, nargs="?", help="the last seed")
    parser.add_argument("--jobs", type=int, default=8, help="how many sequences run at once (default: 8)")
    parser.add_argument("--verbose", action="store_true", help="also print the commands of sequences that pass")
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
    folder = Path(tempfile.mkdtemp(prefix="accidents-")).resolve()
    subprocess.run([sys.executable, ROOT / "deploy/images/build.py", folder / "images.tar"], check=True)
    results = []
    with ExitStack() as stack:
        forked_commands.server = stack.enter_context(closing(forked_commands.ForkServer()))
        site = stack.enter_context(running_site(folder, folder / "images.tar"))
        began = time.monotonic()
        seeds = range(arguments.first, arguments.last + 1)
        for result in stack.enter_context(closing(run_seeds(site, seeds, arguments.jobs))):
            results.append(result)
            print(describe(result, is_verbose=arguments.verbose), flush=True)
        lines, is_met = totals(results)
        print(*lines, f"the sequences took {time.monotonic() - began:.0f} s", sep="\n", flush=True)
    if is_met:
        shutil.rmtree(folder)
    else:
        print(f"the hosts' logs are in {folder}")
    return 0 if is_met else 1


if __name__ == "__main__":
    raise SystemExit(main())
