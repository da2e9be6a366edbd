"""Play random sequences of changes on Kubernetes and on knarr, and compare the objects after each step.

usage: python -m tests.peers.oracle.histories [--seed N] [--sequences N] [--record]

Needs no root. Prints each difference that kept.py does not list, with its steps, and then exits with 1.

    workloads.py, storage.py   choose each step from the seed and from Kubernetes' settled objects
    kubernetes.py              executes them (stage.py), and records the state after each (state.py)
    replay.py                  gives the same steps to knarr, until the first state that differs

Controllers race with each other, so some steps have several outcomes. Steps that led to a difference are therefore
repeated on Kubernetes. If it then ends as knarr did, the sequence counts as decided by chance.
"""

import argparse
import sys
from collections import Counter
from collections.abc import Sequence

from tests.peers.oracle.histories import kubernetes
from tests.peers.oracle.histories.history import SAMPLE, write
from tests.peers.oracle.histories.kept import final_reason, unexplained
from tests.peers.oracle.histories.replay import Difference, replay
from tests.support.processes import exit_on_sigterm

AT_ONCE = 125
REPEATS = 6
CHANCE_ROUNDS = 5  # Each round has REPEATS runs. A single round often misses a rare outcome.
PATIENCE_SECONDS = 12.0  # more than the longest back-off of knarr's scheduler
SAMPLE_SEQUENCES = 20


def by_chance(found: Sequence[Difference]) -> set[int]:
    """The seeds for which another run of Kubernetes ends as knarr did."""
    by_seed = {each.history.seed: each for each in found}
    matched: set[int] = set()
    for _ in range(CHANCE_ROUNDS):
        remaining = [each.history for each in found if each.history.seed not in matched]
        if not remaining:
            break
        matched |= {
            run.seed
            for run in kubernetes.repeat(remaining * REPEATS)
            if run.steps == by_seed[run.seed].history.steps and not unexplained(run, by_seed[run.seed].ours)
        }
    return matched


def compare(seeds: range) -> int:
    found: list[Difference] = []
    for start in range(0, len(seeds), AT_ONCE):
        found += replay(kubernetes.generate(seeds[start : start + AT_ONCE]), PATIENCE_SECONDS)
        print(f"played {min(start + AT_ONCE, len(seeds))} of {len(seeds)} sequences", flush=True)
    kept = Counter(reason for each in found if (reason := final_reason(*each)))
    unlisted = [each for each in found if not final_reason(*each)]
    chance = by_chance(unlisted)
    different = [each for each in unlisted if each.history.seed not in chance]
    for each in different:
        print(each)
    print(f"{len(seeds) - len(found)} are the same to their end")
    for reason, count in kept.most_common():
        print(f"{count} end at a kept difference: {reason}")
    print(f"{len(chance)} end at a step with several outcomes on Kubernetes: {sorted(chance)}")
    print(f"{len(different)} differ")
    return int(bool(different))


def record(seeds: range) -> int:
    """Each sequence is cut before a kept difference. knarr then plays the sample several times, because a step with
    several outcomes would make the suite flaky."""
    histories = {history.seed: history for history in kubernetes.generate(seeds)}
    for each in replay([*histories.values()], PATIENCE_SECONDS):
        if final_reason(*each):
            histories[each.history.seed] = each.history.first(len(each.history.steps) - 1)
    write(SAMPLE, histories.values())
    different = {each.history.seed: each for each in replay([*histories.values()] * REPEATS, PATIENCE_SECONDS)}
    for each in different.values():
        print(each)
    print(f"recorded {sum(len(each.steps) for each in histories.values())} steps; {len(different)} sequences differ")
    return int(bool(different))


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.peers.oracle.histories", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=0, help="of the first sequence")
    parser.add_argument("--sequences", type=int, help=f"500, or {SAMPLE_SEQUENCES} with --record")
    parser.add_argument("--record", action="store_true", help="save Kubernetes' side as the suite's sample")
    given = parser.parse_args()
    if given.seed < 0 or (given.sequences is not None and given.sequences < 1):
        parser.error("--seed must be at least 0, and --sequences at least 1")
    exit_on_sigterm()
    seeds = range(given.seed, given.seed + (given.sequences or (SAMPLE_SEQUENCES if given.record else 500)))
    return record(seeds) if given.record else compare(seeds)


if __name__ == "__main__":
    sys.exit(main())
