"""The drill's command: hands seeds to workers, and reports their results. docs/maintainers/drill.md describes it."""

import argparse
import dataclasses
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from knarr.kits.system.paths import short_id

from tests.chaos.drill.accidents import ACCIDENTS, sequence
from tests.chaos.drill.faults import FAULTS, faulty_copy
from tests.chaos.drill.options import HOSTS, Options
from tests.support.isolation import ISOLATED, remove_cgroups

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
WORKER = "from tests.chaos.drill.worker import main; main()"


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def accidents(text: str) -> list[str]:
    if unknown := [name for name in text.split(",") if name not in ACCIDENTS]:
        raise argparse.ArgumentTypeError(f"there is no accident {unknown[0]!r}; choose from {', '.join(ACCIDENTS)}")
    return text.split(",")


def program(text: str) -> str:
    if (found := shutil.which(text)) is None:
        raise argparse.ArgumentTypeError(f"{text} is not a program")
    return os.path.abspath(found)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh drill")
    parser.add_argument("--seed", type=int, default=1, help="of the first sequence; the others count up from it")
    parser.add_argument("--sequences", type=positive, default=200)
    parser.add_argument("--steps", type=positive, default=0, help="accidents in each sequence; default: 2 or 3")
    parser.add_argument("--jobs", type=positive, default=2 * (os.cpu_count() or 1), help="clusters side by side")
    parser.add_argument("--runtime", choices=("cri", "hollow"), default="cri")
    parser.add_argument("--only", type=accidents, default=[], metavar="ACCIDENT,...")
    tested = parser.add_mutually_exclusive_group()
    tested.add_argument("--knarr", type=program, metavar="PROGRAM", help="test this program instead")
    tested.add_argument("--fault", choices=FAULTS, help="test a copy of knarr that has this fault")
    parser.add_argument("--verbose", action="store_true", help="also print the transcripts of sequences that pass")
    return parser.parse_args()


@contextmanager
def worker(options: Options) -> Iterator[subprocess.Popen[str]]:
    folder = Path(tempfile.mkdtemp(prefix="", dir=options.folder))
    command = [*ISOLATED, sys.executable, "-c", WORKER, json.dumps(dataclasses.asdict(options)), str(folder)]
    try:
        with subprocess.Popen(
            command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        ) as process:
            yield process
    finally:
        remove_cgroups(cgroup_names(folder))
        shutil.rmtree(folder)


def cgroup_names(folder: Path) -> set[str]:
    return {f"knarr-{short_id(str(folder / place / 'disk' / 'knarr'), name)}" for place in HOSTS for name in HOSTS}


@dataclasses.dataclass
class Drill:
    """seeds: those that no worker has taken yet."""

    arguments: argparse.Namespace
    options: Options
    seeds: list[int]
    passed: list[int] = dataclasses.field(default_factory=list)
    failed: list[int] = dataclasses.field(default_factory=list)
    workers: list[subprocess.Popen[str]] = dataclasses.field(default_factory=list)
    stopped: bool = False
    lock: threading.Lock = dataclasses.field(default_factory=threading.Lock)

    def stop(self) -> None:
        self.stopped = True
        for process in self.workers:
            process.kill()

    def take(self) -> int | None:
        with self.lock:
            return self.seeds.pop(0) if self.seeds and not self.stopped else None

    def job(self) -> None:
        """Use one cluster until a sequence fails on it, then a new one."""
        while (seed := self.take()) is not None:
            with worker(self.options) as process:
                assert process.stdin and process.stdout
                self.workers.append(process)
                earlier: list[int] = []
                while seed is not None:
                    print(seed, file=process.stdin, flush=True)
                    ended = {"failure": "the worker ended", "seconds": 0, "transcript": []}
                    result = json.loads(process.stdout.readline() or "null") or ended
                    if self.stopped:
                        return
                    self.report(seed, result, earlier)
                    earlier.append(seed)
                    seed = None if result["failure"] else self.take()

    def report(self, seed: int, result: dict[str, Any], earlier: list[int]) -> None:
        names = ", ".join(name for name, _ in sequence(seed, self.options.steps, self.options.only))
        lines = [f"seed {seed}: {'FAILED' if result['failure'] else 'ok'} in {result['seconds']:.0f} s: {names}"]
        if result["failure"] or self.arguments.verbose:
            lines += result["transcript"]
        if result["failure"]:
            lines += [
                f"error: seed {seed}: {result['failure']}",
                f"logs: {self.options.folder}/seed-{seed}",
                f"earlier seeds on this cluster: {' '.join(map(str, earlier)) or 'none'}",
                f"replay: {self.replay(seed)}",
            ]
        with self.lock:
            (self.failed if result["failure"] else self.passed).append(seed)
            print("\n".join(lines), flush=True)

    def replay(self, seed: int) -> str:
        given = vars(self.arguments) | {"only": ",".join(self.options.only)}
        flags = [f"--{name}={given[name]}" for name in ("runtime", "steps", "only", "knarr", "fault") if given[name]]
        return shlex.join(["sh", "tests/manual.sh", "drill", f"--seed={seed}", "--sequences=1", *flags])


def main() -> int:
    arguments, began = parse(), time.monotonic()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or each of the many commands would compile its modules
    folder = os.path.realpath(tempfile.mkdtemp(prefix="drill-"))
    knarr = arguments.knarr or str(Path(sys.executable).with_name("knarr"))
    only = arguments.only
    if arguments.fault:
        os.environ["PYTHONPATH"] = str(faulty_copy(FAULTS[arguments.fault], Path(folder, "python")))
        only = only or [FAULTS[arguments.fault].accident]
    options = Options(folder, knarr, arguments.runtime, arguments.steps, only)
    subprocess.run(
        ["cc", "-std=gnu2x", "-shared", "-fPIC", "-O2", "-o", options.clock, HERE / "clock.c", "-ldl"], check=True
    )
    if options.runtime == "cri":
        subprocess.run([sys.executable, ROOT / "deploy/images/build.py", options.images], check=True)
    drill = Drill(arguments, options, list(range(arguments.seed, arguments.seed + arguments.sequences)))
    jobs = [threading.Thread(target=drill.job) for _ in range(arguments.jobs)]
    for job in jobs:
        job.start()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: drill.stop())
    for job in jobs:
        job.join()
    failed = f"; failed: {' '.join(map(str, sorted(drill.failed)))}" if drill.failed else ""
    print(f"{len(drill.passed)} of {arguments.sequences} sequences passed in {time.monotonic() - began:.0f} s{failed}")
    if not drill.failed:
        shutil.rmtree(folder)
    return 0 if len(drill.passed) == arguments.sequences else 1


if __name__ == "__main__":
    raise SystemExit(main())
