"""Makes small, seeded changes to the Python source, one at a time, and counts those that the unit tests catch.

usage: sh tests/manual.sh mutations [--seed N] [--count N] [--tests PATH] [FILE or DIRECTORY ...]
"""

import argparse
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path

lazy import coverage

from tests.manual.mutations.changes import Mutation, mutations

PACKAGES = [
    "agent",
    "checks",
    "client",
    "cluster",
    "controllers",
    "images",
    "ingress",
    "manifests",
    "network",
    "notifications",
    "operators",
    "settings",
    "status",
    "tenants",
    "volumes",
]
# The plugin must load before anything imports knarr, so the options of pyproject.toml follow it.
PYTEST = [sys.executable, "-c", "import pytest, tests.manual.mutations.plugin as p; exit(pytest.main(plugins=[p]))"]
SEEDED = ["--hypothesis-seed=1", "-p", "no:cacheprovider"]
# A mutation gets the fastest tests that reach it, up to this sum. It is caught if they fail, or need this much longer.
TEST_SECONDS_MAX = 30
HANG_SECONDS = 90


def choose(sources: list[Path], count: int, seed: int) -> list[tuple[Path, Mutation]]:
    """Each source gets the same share."""
    chosen = []
    for index, source in enumerate(sources):
        files = sorted(source.rglob("*.py")) if source.is_dir() else [source]
        candidates = [each for file in files if not file.name.endswith("_pb2.py") for each in mutations(file)]
        share = min(len(range(index, count, len(sources))), len(candidates))
        chosen += [(source, mutation) for mutation in random.Random(f"{seed} {source}").sample(candidates, share)]
    return chosen


class Reach:
    """Which tests reach which line. Finding out runs all of them once. One that fails anyway catches nothing."""

    def __init__(self, files: set[Path], tests: list[str], directory: Path) -> None:
        paths = {str(file.resolve()): file for file in files}
        record = {"RECORD": str(directory), "RECORD_FILES": os.pathsep.join(paths)}
        subprocess.run([*PYTEST, *SEEDED, *tests], env=os.environ | record, check=False)
        self.seconds = json.loads(next(directory.glob("*.json")).read_text())
        self.tests: dict[tuple[Path, int], list[str]] = defaultdict(list)
        data = coverage.CoverageData(next(directory.glob("*.coverage")))
        data.read()
        for path in data.measured_files():
            for line, contexts in data.contexts_by_lineno(path).items():
                self.tests[paths[path], line] += contexts

    def fastest_tests(self, mutation: Mutation) -> list[str]:
        reaching = {test for line in mutation.lines for test in self.tests[mutation.path, line]}
        chosen = []
        seconds = 0.0
        for test in sorted(reaching & self.seconds.keys(), key=self.seconds.get):
            if seconds > TEST_SECONDS_MAX:
                break
            chosen.append(test)
            seconds += self.seconds[test]
        return chosen


def verdict(mutation: Mutation, tests: list[str], directory: Path) -> str:
    if not tests:
        return "not reached"
    (directory / "source").write_bytes(mutation.mutated_source())
    (directory / "tests").write_text(json.dumps(sorted(tests, key=lambda test: test.partition("::")[0])))
    environment = os.environ | {
        "MUTATED_FILE": str(mutation.path.resolve()),
        "MUTATED_SOURCE": str(directory / "source"),
        "ONLY_TESTS": str(directory / "tests"),
    }
    files = {test.partition("::")[0] for test in tests}
    command = [*PYTEST, *SEEDED, "-x", "--tb=no", f"--basetemp={directory / 'tmp'}", *files]
    output = directory / "output"
    with output.open("w") as file:
        process = subprocess.Popen(command, env=environment, stdout=file, stderr=file, start_new_session=True)
    try:
        code = process.wait(TEST_SECONDS_MAX + HANG_SECONDS)
    except subprocess.TimeoutExpired:
        return "caught"
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    if code in (3, 4, 5):  # pytest itself failed, was called wrongly, or found no test
        sys.exit(f"pytest could not judge {mutation}:\n{output.read_text()}")
    return "survived" if code == 0 else "caught"


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("sources", nargs="*", type=Path, default=[Path("python/knarr", name) for name in PACKAGES])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--tests", action="append", help="instead of tests/unit; may be repeated")
    arguments = parser.parse_args()
    chosen = choose(arguments.sources, arguments.count, arguments.seed)
    caught: Counter[Path] = Counter()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        reach = Reach({mutation.path for _, mutation in chosen}, arguments.tests or ["tests/unit"], directory)
        for source, mutation in chosen:
            result = verdict(mutation, reach.fastest_tests(mutation), directory)
            caught[source] += result == "caught"
            print(f"{result:11} {mutation}", flush=True)
    for source, count in Counter(source for source, _ in chosen).items():
        print(f"{source}: {caught[source]} of {count} caught")
    print(f"all: {caught.total()} of {len(chosen)} caught")


if __name__ == "__main__":
    main()
