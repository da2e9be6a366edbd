"""Runs the soak in namespaces of its own. When it ends, the kernel ends all that it started."""

import itertools
import json
import os
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from deploy.images import build
from tests.manual.soak import chores, figures, health
from tests.manual.soak.clients import CLIENTS
from tests.manual.soak.cuts import cut_streams
from tests.manual.soak.options import Options
from tests.manual.soak.site import Site, Task
from tests.support.host_clusters import cluster_of
from tests.support.isolation import mount_private_directories

WORK = (*chores.CHORES, *CLIENTS, cut_streams)
TASKS_AT_ONCE = 8
SETTLE_SECONDS_MIN = 360.0  # The agent ends a shim that containerd has forgotten after four minutes.
FAILURES_MAX = 10  # One failure does not end the run, because the figures may explain it.


@dataclass
class Soak:
    site: Site
    bystanders: figures.Bystanders
    began: float = field(default_factory=time.monotonic)
    rounds: int = 0
    failures: list[str] = field(default_factory=list)

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.began

    def say(self, text: str) -> None:
        print(f"{time.strftime('%H:%M:%S')} {self.seconds:5.0f} s  {text}\n", end="")

    def fail(self, text: str) -> None:
        if text not in self.failures:
            self.failures.append(text)
            self.say(f"FAILED: {text}")

    def attempt(self, name: str, work: Callable[..., Any], *arguments: Any) -> None:
        try:
            work(*arguments)
        except Exception as error:  # noqa: BLE001 - it fails the run, which goes on
            self.fail(f"{name}: {error if isinstance(error, AssertionError) else repr(error)}")
            self.save_objects(name)

    def save_objects(self, name: str) -> None:
        """Keep what explains a failure, before the round deletes it."""
        try:
            objects = {kind: self.site.get(f"/api/v1/{kind}")["items"] for kind in ("nodes", "pods", "events")}
        except (AssertionError, OSError) as error:
            self.say(f"cannot save the objects: {error}")
        else:
            Path(self.site.options.folder, f"{name}.json").write_text(json.dumps(objects, indent=1))

    def play_round(self, home: str) -> None:
        self.rounds += 1
        site, seed = self.site, self.site.options.seed
        namespace = f"round-{self.rounds}"
        site.create_namespace(namespace)
        with ThreadPoolExecutor(TASKS_AT_ONCE) as pool:
            for work in Random(f"{seed} {namespace}").sample(WORK, len(WORK)):
                name = f"{work.__name__.replace('_', '-')}-{self.rounds}"
                task = Task(site, self.rounds, name, namespace, home, Random(f"{seed} {name}"))
                pool.submit(self.attempt, name, work, task)
        self.attempt(f"printer-{self.rounds}", health.check_printer, site, home)
        self.attempt(namespace, site.delete_namespace, namespace)
        self.say(f"round {self.rounds} is over")

    def work_until(self, home: str, seconds: float) -> None:
        """Play at least one round, and then delete everything."""
        chores.start_residents(self.site, home)
        self.play_round(home)
        while self.seconds < seconds and len(self.failures) < FAILURES_MAX:
            self.play_round(home)
        self.attempt(home, self.site.delete_namespace, home)
        self.attempt(f"{home}-space", chores.free_space, self.site)

    def settle(self, complaints: Callable[[figures.Sample], list[str]]) -> figures.Sample:
        """The first sample without complaints. At the deadline, they become failures."""
        end = self.seconds + max(self.site.options.deadline_seconds, SETTLE_SECONDS_MIN)
        for pause_seconds in itertools.count(1):
            sample = figures.measure(self.site, self.bystanders)
            if not complaints(sample) or self.seconds > end:
                break
            time.sleep(min(pause_seconds / 2, 10))
        for complaint in complaints(sample):
            self.fail(complaint)
        return sample

    def run(self) -> None:
        site, options = self.site, self.site.options
        watch = ("nodes", health.watch_nodes, site, self.fail)
        threading.Thread(target=self.attempt, args=watch, daemon=True).start()
        daemons = figures.daemons(site)
        start = figures.measure(site, self.bystanders)
        self.work_until("warm-up", options.warm_up_seconds)
        warm = self.settle(figures.traces_of_work)
        self.say("the warm-up is over")
        self.work_until("home", options.seconds)
        end = self.settle(lambda now: figures.growth(warm, now, with_memory=options.judges_memory))
        print(figures.table(start, warm, end, with_memory=options.judges_memory))
        health.check_same_processes(daemons, figures.daemons(site))


def start_busy_process() -> int:
    """Each has a session of its own, because Linux may share the CPU between sessions first."""
    return os.posix_spawnp("sh", ["sh", "-c", "while :; do :; done"], os.environ, setsid=True)


def main() -> None:
    options = Options(**json.loads(sys.argv[1]))
    assert os.getppid() == 1, "the worker needs its own namespaces: run `tests/manual.sh soak`"
    mount_private_directories()
    mounts = figures.mount_lines()
    images = Path(options.folder, "scratch", "images.tar")
    assert build.main([str(images)]) == 0
    flags = ("--logs-max-size", f"{figures.LOG_STORE_MIB}Mi")
    with cluster_of(Path(options.folder), images, masters=1, nodes=options.nodes - 1, flags=flags) as hosts:
        busy = [start_busy_process() for _ in range(options.busy)]
        soak = Soak(Site(options, hosts), figures.Bystanders({1, os.getpid(), *busy}, mounts))
        soak.attempt("soak", soak.run)
        for failure in soak.failures:
            print(f"error: {failure}")
        soak.say(f"{soak.rounds} rounds, {len(soak.failures)} failures")
        os._exit(1 if soak.failures else 0)  # Leaving the block would delete the logs, and wait for hung containers.
