"""Plan generated changes against a real Kubernetes, then make them there, and compare.

usage: python -m tests.manual.plan.run [--cases N] [--planes N] [--verbose] [SEED ...]

Needs no root. A case is equal if all counts are, and the plan names exactly the harms that happen. A plan that sends
Kubernetes anything but reads and dry runs fails. Exits with 1 if a case differs or fails.

    clusters.py, changes.py   generate a case from its seed
    stage.py                  plays it on a control plane (control_plane.py), with stand-ins for kubelets (stand_ins.py)
    observer.py               counts what happens

Kubernetes chooses at random among equal nodes and equal pods, and its controllers race with each other. So a case that
differs is repeated on Kubernetes. It counts as decided by chance only if a run that began with the same pods on the
same nodes ends exactly as the first plan said.
"""

import argparse
import asyncio
import json
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.manual.plan.changes import Case, generate_case
from tests.manual.plan.observer import Outcome, differences, placement
from tests.manual.plan.stage import Stage, stage

EQUAL, CHANCE, KEPT, DIFFERENT, FAILED = "equal", "decided by chance", "kept", "different", "failed"
# The differences that docs/guides/plan.md explains, by seed.
KEPT_DIFFERENCES = {
    # The plan gives freed room to the pod that was already Pending, and kube-scheduler to the new one.
    46: ["did not happen: pending of deployment-1", "pending of deployment-1: planned 1, happened 0"],
    # The preempting pods take other nodes, so the preempted ones fit again.
    19: [
        "did not happen: pending of deployment-4",
        "move of deployment-4: planned 0, happened 2",
        "stop of deployment-4: planned 2, happened 0",
        "pending of deployment-4: planned 2, happened 0",
        "readyAfter of deployment-4: planned 1, happened 3",
    ],
    # Occurs when two pods started in the same second. kube-scheduler then goes by the order of its cache.
    86: [
        "not named: pending of daemonset-1",
        "not named: preemption of daemonset-1",
        "did not happen: downtime of deployment-0",
        "did not happen: no-endpoints of deployment-0",
        "did not happen: preemption of deployment-0",
        "stop of daemonset-1: planned 0, happened 1",
        "pending of daemonset-1: planned 0, happened 1",
        "move of deployment-0: planned 1, happened 0",
        "readyLowest of deployment-0: planned 0, happened 1",
    ],
}


@dataclass
class Result:
    """details: what differed in the first run."""

    verdict: str
    happened: Outcome = field(default_factory=Outcome)
    details: Sequence[str] = ()


async def play(on: Stage, case: Case, given: argparse.Namespace) -> Result:
    await on.build(case)
    start = placement(on.view)
    planned, printed = await on.plan(case)
    assert placement(on.view) == start, "the cluster was not at rest"
    happened = await on.change(case)
    end = placement(on.view)
    details = differences(planned, happened)
    verdict = DIFFERENT if details else EQUAL
    if details == KEPT_DIFFERENCES.get(case.seed):
        verdict = KEPT
    elif details and await _can_happen(on, case, start, planned, given.repeats):
        verdict = CHANCE
    if given.verbose and details:
        shown = {"cluster": case.cluster.objects, "applied": case.change.objects, "start": start, "end": end}
        details += [f"{key}: {json.dumps(each)}" for key, items in shown.items() for each in items]
        details.append(f"plan: {' '.join(printed.split())}")
    return Result(verdict, happened, details)


async def _can_happen(on: Stage, case: Case, start: list[str], planned: Outcome, repeats: int) -> bool:
    for _ in range(repeats):
        await on.clear(case)
        await on.build(case)
        if placement(on.view) == start and not differences(planned, await on.change(case)):
            return True
    return False


async def _work(folder: Path, seeds: Iterator[int], given: argparse.Namespace, results: list[Result]) -> None:
    async with stage(folder) as on:
        for case in map(generate_case, seeds):
            try:
                result = await play(on, case, given)
            except AssertionError as error:
                result = Result(FAILED, details=[str(error)])
            results.append(result)
            heading = f"{case.seed}: {result.verdict}: {case.title} ({' '.join(case.change.words)})"
            print(heading, *result.details, sep="\n    ", flush=True)
            await on.clear(case)


async def compare(seeds: Sequence[int], given: argparse.Namespace) -> list[Result]:
    results: list[Result] = []
    waiting = iter(seeds)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    # In memory, because etcd's requests time out on a busy disk.
    with tempfile.TemporaryDirectory(prefix="knarr-plan-", dir="/dev/shm") as scratch:
        async with asyncio.TaskGroup() as group:
            for number in range(min(given.planes, len(seeds))):
                group.create_task(_work(Path(scratch, str(number)), waiting, given, results))
    return results


def main() -> int:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh plan", description=__doc__.partition("\n")[0])
    parser.add_argument("seeds", metavar="SEED", type=int, nargs="*", help="play only these cases")
    parser.add_argument("--cases", type=int, default=200, help="play the seeds below this number (default: 200)")
    parser.add_argument("--planes", type=int, default=6, help="control planes side by side (default: 6)")
    parser.add_argument("--repeats", type=int, default=30, help="of a case that differs (default: 30)")
    parser.add_argument("--verbose", action="store_true", help="print the objects and the plan of a case that differs")
    given = parser.parse_args()
    if min(given.cases, given.planes) < 1 or min([given.repeats, *given.seeds]) < 0:
        parser.error("--cases and --planes must be at least 1, and --repeats and seeds at least 0")
    results = asyncio.run(compare(given.seeds or range(given.cases), given))
    harms = Counter(kind for result in results for kind in {kind for kind, _ in result.happened.harms})
    print("cases with each harm:", ", ".join(f"{kind} {count}" for kind, count in harms.most_common()))
    verdicts = Counter(result.verdict for result in results)
    print(", ".join(f"{verdicts[verdict]} {verdict}" for verdict in (EQUAL, CHANCE, KEPT, DIFFERENT, FAILED)))
    return int(bool(verdicts[DIFFERENT] or verdicts[FAILED]))


if __name__ == "__main__":
    sys.exit(main())
