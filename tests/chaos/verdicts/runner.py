"""Runs many seeds on one cluster, and adds up their results."""

import traceback
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing

from tests.chaos.accidents.api import Api
from tests.chaos.verdicts.judge import CANNOT_TELL, ERROR, HARM, NO_HARM, VERDICTS, Result
from tests.chaos.verdicts.site import RunningCopy, Site
from tests.chaos.verdicts.trial import Setting, run_trial
from tests.support.polling import eventually

QUIET_SHARE_MIN = 0.95


def run_seeds(site: Site, settings: Sequence[Setting], jobs: int) -> Iterator[Result]:
    """Yields each result as its trial ends. Drains and lost nodes come last, each with no other copy on the cluster."""
    idle: dict[str, list[RunningCopy]] = defaultdict(list)
    # In the order of the applications, few copies are idle at any time.
    shared = sorted((each for each in settings if not each.is_of_node), key=lambda each: each.application)
    pool = ThreadPoolExecutor(jobs)
    try:
        futures = [pool.submit(_run_seed, site, each, idle) for each in shared]
        yield from (each.result() for each in as_completed(futures))
    finally:
        pool.shutdown(cancel_futures=True)
    for setting in (each for each in settings if each.is_of_node):
        _remove_idle(idle)
        with closing(Api(site.hosts[0])) as api:
            eventually(lambda: not _has_copies(api), step=1)
        yield _run_seed(site, setting, idle)
    _remove_idle(idle)


def _has_copies(api: Api) -> bool:
    return any(not name.startswith("traefik") for name in api.by_name("/api/v1/pods"))


def _remove_idle(idle: dict[str, list[RunningCopy]], keep: str = "") -> None:
    for application in idle.keys() - {keep}:
        while running := _take(idle[application]):
            running.remove()


def _take(copies: list[RunningCopy]) -> RunningCopy | None:
    try:
        return copies.pop()
    except IndexError:
        return None


def _run_seed(site: Site, setting: Setting, idle: dict[str, list[RunningCopy]]) -> Result:
    result = Result(setting.seed, setting.is_everyday)
    _remove_idle(idle, keep=setting.application)
    used = _take(idle[setting.application])
    running = used or site.new_copy(setting.application)
    try:
        if not used:
            running.deploy()
        if run_trial(setting, running, result):
            idle[setting.application].append(running)
            return result
    except AssertionError:
        result.error = traceback.format_exc()
    running.remove()
    return result


def describe(result: Result, *, is_verbose: bool = False) -> str:
    seen = result.observation
    if seen is None:
        outcome = "not made"
    elif seen.is_harmless:
        outcome = f"harmless in {seen.request_count} requests"
    else:
        outcome = "harmful" if seen.harms() else "harmful inside a container"
    verdict = VERDICTS.get(result.verdict, result.verdict)
    change = f"{'everyday: ' if result.is_everyday else ''}{result.description}"
    lines = [f"seed {result.seed}: {'FAILED' if result.failure else 'ok'}: {change}: {verdict}; {outcome}"]
    if result.failure or is_verbose or (result.is_everyday and result.verdict != NO_HARM):
        lines += [f"    {line}" for line in result.transcript]
    if result.failure:
        lines.append(f"error: seed {result.seed}: {result.failure.strip()}")
    return "\n".join(lines)


def totals(results: Sequence[Result]) -> tuple[list[str], bool]:
    """The lines of the summary, and whether the goals are met."""
    arbitrary = [each for each in results if not each.is_everyday]
    cleared = [each for each in arbitrary if each.verdict == NO_HARM and each.observation]
    false = [each for each in cleared if each.is_false_all_clear]
    exempt = [each for each in cleared if not each.observation.is_harmless and not each.is_false_all_clear]
    lines = [
        f"of {len(arbitrary)} changes, {len(cleared)} got 'no harm'",
        f"  false all-clears: {_seeds(false)}",
        f"  harm inside a container that passes its probe: {_seeds(exempt)}",
    ]
    for verdict in (HARM, CANNOT_TELL, ERROR):
        given = [each for each in arbitrary if each.verdict == verdict]
        made_count = sum(each.observation is not None for each in given)
        alarms = _seeds([each for each in given if each.is_false_alarm])
        lines.append(f"{len(given)} got '{VERDICTS[verdict]}'; {made_count} were made, and did no harm: {alarms}")
    everyday = [each for each in results if each.is_everyday]
    loud = [each for each in everyday if each.verdict != NO_HARM]
    quiet_count = len(everyday) - len(loud)
    lines.append(f"{quiet_count} of {len(everyday)} everyday changes exited with 0; the goal is {QUIET_SHARE_MIN:.0%}")
    failed = [each for each in results if each.failure]
    lines += [f"  others: {_seeds(loud)}", f"failed: {_seeds(failed)}"]
    return lines, not failed and quiet_count >= QUIET_SHARE_MIN * len(everyday)


def _seeds(results: Sequence[Result]) -> str:
    seeds = " ".join(map(str, sorted(each.seed for each in results)))
    return f"{len(results)} (seeds {seeds})" if results else "0"
