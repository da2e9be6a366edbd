"""Judges a result by comparing what the scenario asked for with what was seen.

A miss is a limit that the run exceeded. A gap is anything that the scenario asked for but the run did not observe. A
run has met its limits only if it has no misses and no gaps.
"""

from collections.abc import Iterator
from typing import Any, Final

from knarr.load.report import INCONCLUSIVE, MET, MISSED, Result, call_name, format_rate
from knarr.load.slo import POD_START

_LAG_SECONDS: Final = 0.5  # A step has reached its rate if its last request is at most this late,
_LAG_SHARE: Final = 0.05  # or late by this share of its duration.
_STALL_SECONDS: Final = 1.0  # A shorter delay of the harness counts as latency, not as a stall.
_UNDECIDED_SHARE: Final = 0.01  # the share of pods that may be late without affecting the 99th percentile


def judge(result: Result, seen_gaps: list[str], has_timed_out: bool) -> Result:
    """Add `verdict`, `held` and `gaps` to a result. seen_gaps: the gaps that the steps have found."""
    stall, pod_gaps = _describe_stall(result), [*_pod_gaps(result)]
    calls = [row | {"inconclusive": True} if pod_gaps and _is_pod_start(row) else row for row in result["calls"]]
    gaps = [*seen_gaps, *_rate_gaps(result), *pod_gaps, *_node_gaps(result), *_sample_gaps(result)]
    gaps += [stall] if stall else []
    has_client_missed = has_timed_out or not all(row["held"] for row in result["calls"])
    has_server_missed = not all(row["held"] for row in result["served"])
    # If the load generator stalled, the latencies that it measured do not count against the server.
    if has_server_missed or (has_client_missed and not stall):
        verdict = MISSED
    else:
        verdict = INCONCLUSIVE if gaps or result["stopped"] else MET
    return result | {"verdict": verdict, "held": verdict == MET, "gaps": gaps, "calls": calls}


def _is_pod_start(row: dict[str, Any]) -> bool:
    return call_name(row) == POD_START.name


def _describe_stall(result: Result) -> str:
    stalled = result["harness"]["stalled_seconds"]
    smallest_limit = min((row["limit_ms"] / 1000 for row in result["calls"] if row["limit_ms"]), default=0)
    if stalled <= max(_STALL_SECONDS, smallest_limit):
        return ""
    return f"the harness got no CPU time for {stalled:.1f} s; give it more cores, or less to do"


def _rate_gaps(result: Result) -> Iterator[str]:
    for step in result["steps"]:
        if "asked_rate" not in step:
            continue
        if step["done"] < step["asked"]:
            yield f"{step['step']}: only {step['done']} of {step['asked']} were done"
        elif step["lag_seconds"] > max(_LAG_SECONDS, _LAG_SHARE * step["asked"] / step["asked_rate"]):
            rates = f"{format_rate(step['reached_rate'])}, not {format_rate(step['asked_rate'])}"
            yield f"{step['step']}: the rate was {rates}"


def _pod_gaps(result: Result) -> Iterator[str]:
    """Yield a gap for pods with an unknown outcome, but only if counting them as failed would break the limit."""
    pods = result["pods"]
    total = sum(pods.values())
    row: dict[str, Any] = next((each for each in result["calls"] if _is_pod_start(each)), {})
    if pods["undecided"] and pods["undecided"] + row.get("over_limit", 0) > total * _UNDECIDED_SHARE:
        yield f"{pods['undecided']} of {total} pods were deleted, or the run ended, before they started or were late"


def _node_gaps(result: Result) -> Iterator[str]:
    silenced = sum(fault.get("nodes", 0) for fault in result["faults"])
    if result["ready"] < result["nodes"] - silenced:
        yield f"only {result['ready']} of {result['nodes']} nodes were Ready at the end"


def _sample_gaps(result: Result) -> Iterator[str]:
    measured = {call_name(row) for row in result["calls"]}
    for name in sorted(result["latency_limits"].keys() - measured):
        yield f"the scenario has a limit for {name!r}, but measured only: {', '.join(sorted(measured)) or 'nothing'}"
    if not any(row["limit_ms"] for row in result["calls"]):
        yield "nothing that has a limit was measured"
    if all("nodes" in fault for fault in result["faults"]):  # After a `kill` step, broken watches are expected.
        for row in result["calls"]:
            if row["verb"] == "watch" and row["p99_ms"] is None and not row["limit_ms"]:
                yield f"{call_name(row)}: {row['failed']} of {row['count']} failed"
    for fault in result["faults"]:
        if fault["gap"] is None and "nodes" not in fault:
            yield f"no request succeeded after the run {fault['fault']}"
