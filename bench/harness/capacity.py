"""Records each published section that is not yet recorded at this code. bench/capacity.sh runs it."""

from __future__ import annotations

import argparse
import platform
import shlex
import subprocess
import sys
import time
from collections.abc import Sequence

from bench import wheel
from bench.harness import results
from bench.harness.published import SECTIONS
from tests.support.processes import exit_on_sigterm
from tests.support.programs import ROOT

BUILD = ("env", "BUILD_ONLY=1", "UNOPTIMIZED=", "sh", "deploy/up.sh")


def is_recorded(name: str) -> bool:
    section = results.load().get(name)
    if section is None or not section.origin.is_current():
        return False
    return not any(figure.values.get("failed") for figure in section.figures)  # conformance records its failures


def commands(name: str) -> list[list[str]]:
    if name == "conformance":
        return [["sh", "tests/manual.sh", "conformance", "--all", "--record"]]
    tools = [sys.executable, "-m", "tools"]
    series, _, arguments = name.partition("/")
    if arguments:
        return [[*tools, "scale", "--record", *([] if series == "scale" else [f"--{series}"]), *arguments.split()]]
    measure = [*tools, "bench", "--record", name]
    if name == "wheel" and wheel.find() is None:
        return [["sh", "deploy/package.sh", "--optimize", "--arch", platform.machine()], measure]
    return [measure]


def succeeds(command: Sequence[str]) -> bool:
    with subprocess.Popen(command, cwd=ROOT) as child:
        try:
            return child.wait() == 0
        except SystemExit:  # SIGTERM; the terminal sends SIGINT to the child itself
            child.terminate()
            raise


def record(names: Sequence[str]) -> int:
    """Returns the exit code."""
    failed = []
    for name in names:
        began = time.monotonic()
        if not all(map(succeeds, commands(name))):
            failed.append(name)
        print(f"{name}: {'failed' if name in failed else 'recorded'} in {time.monotonic() - began:.0f} s", flush=True)
    if failed:
        print(f"error: failed: {shlex.join(failed)}\nhint: run this again to repeat only those", file=sys.stderr)
    return 1 if failed else 0


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="sh bench/capacity.sh", description="Record the figures of the manual.")
    parser.add_argument("names", nargs="*", metavar="NAME", help="only these sections or series, as --list prints them")
    parser.add_argument("--list", action="store_true", help="only print what is not yet recorded at this code")
    options = parser.parse_args(argv)
    aliases = {name: {name, name.partition("/")[0]} for name in SECTIONS}
    if unknown := set(options.names).difference(*aliases.values()):
        parser.error(f"unknown {shlex.join(sorted(unknown))}; there is {shlex.join(SECTIONS)}")
    names = [name for name in SECTIONS if aliases[name] & set(options.names or SECTIONS) and not is_recorded(name)]
    if options.list or not names:
        print("\n".join(names) or "nothing is left to record at this code")
        return 0
    if results.has_changes():
        parser.error("the product has uncommitted changes; commit them, so that each table can name its code")
    return record(names) if succeeds(BUILD) else 1


if __name__ == "__main__":
    exit_on_sigterm()
    sys.exit(main(sys.argv[1:]))
