"""Records the published sections that are named, or else those that are missing. bench/capacity.sh runs it.

A figure stays valid until a change touches what it measures. Only the author of that change can tell, and names it.
"""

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
    if section is None:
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
        words = shlex.join(failed)
        print(f"error: failed: {words}\nhint: repeat them with `sh bench/capacity.sh {words}`", file=sys.stderr)
    return 1 if failed else 0


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="sh bench/capacity.sh", description="Record the figures of the manual.")
    parser.add_argument("names", nargs="*", metavar="NAME", help="sections or series; default: the missing ones")
    parser.add_argument("--list", action="store_true", help="only print what would be recorded")
    parser.add_argument("--all", action="store_true", help="record every section again")
    options = parser.parse_args(argv)
    aliases = {name: {name, name.partition("/")[0]} for name in SECTIONS}
    if unknown := set(options.names).difference(*aliases.values()):
        parser.error(f"unknown {shlex.join(sorted(unknown))}; there is {shlex.join(SECTIONS)}")
    if options.all or options.names:
        names = [name for name in SECTIONS if options.all or aliases[name] & set(options.names)]
    else:
        names = [name for name in SECTIONS if not is_recorded(name)]
    if options.list or not names:
        print("\n".join(names) or "no section is missing; name those that a change has touched")
        return 0
    if results.has_changes():
        parser.error("the product has uncommitted changes; commit them, so that each table can name its code")
    return record(names) if succeeds(BUILD) else 1


if __name__ == "__main__":
    exit_on_sigterm()
    sys.exit(main(sys.argv[1:]))
