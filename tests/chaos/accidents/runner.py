"""Runs many seeds on one cluster, and adds up their results."""

from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed

from tests.chaos.accidents.sequence import Result, Setting, run_sequence
from tests.chaos.accidents.site import Site

UNDO_SHARE_MIN = 0.9


def run_seeds(site: Site, seeds: Sequence[int], jobs: int) -> Iterator[Result]:
    """Yields each result as its sequence ends. Those with a full disk or a killed part come last, one at a time."""
    hazardous = [seed for seed in seeds if Setting.of(seed).hazard]
    pool = ThreadPoolExecutor(jobs)
    try:
        futures = [pool.submit(run_sequence, site, seed) for seed in seeds if seed not in hazardous]
        yield from (each.result() for each in as_completed(futures))
    finally:
        pool.shutdown(cancel_futures=True)
    yield from (run_sequence(site, seed) for seed in hazardous)


def describe(result: Result, *, is_verbose: bool = False) -> str:
    verdict = "FAILED" if result.failure else "ok"
    lines = [f"seed {result.seed}: {verdict}: {Setting.of(result.seed).style}: {'; '.join(result.steps)}"]
    if result.failure or is_verbose:
        lines += [f"    {line}" for line in result.transcript]
    if result.failure:
        lines.append(f"error: seed {result.seed}: {result.failure.strip()}")
    return "\n".join(lines)


def totals(results: Sequence[Result]) -> tuple[list[str], bool]:
    """The lines of the summary, and whether the goals are met."""
    failed = sorted(each.seed for each in results if each.failure)
    lines = [f"{len(results) - len(failed)} of {len(results)} sequences kept every rule"]
    if failed:
        lines.append(f"failed seeds: {' '.join(map(str, failed))}")
    undos = [(accident, code, each.seed) for each in results for accident, code in each.single_undos]
    successes = sum(code == 0 for _, code, _ in undos)
    lines.append(
        f"{successes} of {len(undos)} undos of a single accident exited with 0; the goal is {UNDO_SHARE_MIN:.0%}"
    )
    for name, count in sorted(Counter(accident for accident, _, _ in undos).items()):
        if seeds := sorted(seed for accident, code, seed in undos if code and accident == name):
            lines.append(f"  {name}: {len(seeds)} of {count} did not, in the seeds {' '.join(map(str, seeds))}")
    return lines, not failed and successes >= UNDO_SHARE_MIN * len(undos)
