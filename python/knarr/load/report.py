"""The result of a run as text, and a comparison of two results."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.files.documents import documents
from knarr.files.limits import LimitError
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file
from knarr.load.slo import CallKind

Result = dict[str, Any]
INTERRUPTED: Final = "interrupted"
MET: Final = "met"
MISSED: Final = "missed"
INCONCLUSIVE: Final = "inconclusive"
STEP_HEAD: Final = ("STEP", "DONE", "BEGAN AT", "TOOK", "ASKED RATE", "REACHED RATE")
HARNESS: Final = "this harness"
_AGENT: Final = "agent"
TOTAL: Final = "control plane"
#: If the harness used less than this share of the CPU time, the report blames a busy machine on other programs.
_HARNESS_SHARE_MIN: Final = 0.2
_SERVER_ROWS_MAX: Final = 8  # rows of the server's metrics in the text


def format_table(rows: Sequence[Sequence[str]]) -> str:
    """Align rows in columns that are as wide as their widest cell."""
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    return "\n".join(
        "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip() for row in rows
    )


def call_name(row: dict[str, Any]) -> str:
    return CallKind(row["verb"], row["resource"], row["scope"]).name


def format_latency(value: float | None) -> str:
    if value is None:
        return "failed"
    return f"{value:.1f} ms"


def format_rate(rate: float | None) -> str:
    if rate is None:
        return "-"
    return f"{rate:.0f}/s" if rate >= 100 else f"{rate:.3g}/s"


def format_limit(limit_ms: float | None) -> str:
    return "-" if limit_ms is None else f"{limit_ms / 1000:g} s"


def format_slo_status(row: dict[str, Any]) -> str:
    if row["limit_ms"] is None:
        return "-"
    return "MISSED" if not row["held"] else INCONCLUSIVE if row.get("inconclusive") else MET


def call_cells(row: dict[str, Any]) -> tuple[str, ...]:
    """The table cells of one kind of request. The server's own metrics have no count of failures."""
    times = map(format_latency, (row["p50_ms"], row["p99_ms"]))
    counts = [str(row[name]) for name in ("count", "failed") if name in row]
    return call_name(row), *counts, *times, format_limit(row["limit_ms"]), format_slo_status(row)


def step_rows(result: Result) -> list[tuple[str, ...]]:
    """The table cells of the steps, in the order in which they began."""
    return [
        (
            f"{number}. {step['step']}",
            str(step["done"]),
            f"{step['at']:.1f} s",
            f"{step['seconds']:.1f} s",
            format_rate(step.get("asked_rate")),
            format_rate(step.get("reached_rate")),
        )
        for number, step in enumerate(sorted(result["steps"], key=lambda step: step["at"]), 1)
    ]


def format_result(result: Result) -> str:
    figures = ("P50", "P99", "LIMIT", "LEVEL")
    parts = [format_table([("WHAT", "COUNT", "FAILED", *figures), *map(call_cells, result["calls"])])]
    if result["steps"]:
        parts.append(format_table([STEP_HEAD, *step_rows(result)]))
    if result["served"]:
        head = ("BY THE SERVER'S METRICS", "COUNT", *figures)
        # Show only the worst rows. The JSON output and the HTML page contain all rows.
        worst = sorted(result["served"], key=lambda row: (row["held"], -row["p99_ms"]))[:_SERVER_ROWS_MAX]
        parts.append(format_table([head, *map(call_cells, worst)]))
    if result["processes"]:
        usage_head = ("PROCESS", "CPU", "CORES", "MOST CORES", "MOST MEMORY")
        parts.append(format_table([usage_head, *map(usage_cells, result["processes"])]))
    return "\n".join(["\n\n".join(parts), "", *summary_lines(result)])


def usage_cells(row: dict[str, Any]) -> tuple[str, ...]:
    """The resources of a process: CPU seconds, average and maximum cores, memory."""
    took = row.get("metered_seconds") or (row["seconds"][-1][0] - row["seconds"][0][0] if row["seconds"] else 0)
    cores = [each[1] for each in row["seconds"]] or [0.0]
    mean = f"{row['cpu_seconds'] / took:.2f}" if took else "-"
    return row["process"], f"{row['cpu_seconds']:.1f} s", mean, f"{max(cores):.2f}", f"{row['memory_mib']:.0f} MiB"


def describe_run(result: Result) -> str:
    server = f"{result['server']} ({result['version']})"
    return f"{result['scenario']} on {server}, {result['nodes']} hollow nodes, {result['seconds']:.0f} s"


def outcome(result: Result) -> str:
    """MET, MISSED or INCONCLUSIVE. The results of earlier releases have only `held`."""
    return str(result.get("verdict") or (MET if result["held"] else MISSED))


def verdict(result: Result) -> str:
    if result["stopped"] == INTERRUPTED:
        return "the run is incomplete"
    if outcome(result) == INCONCLUSIVE:
        return "the result is INCONCLUSIVE"
    limits = "the scenario's limits" if result.get("latency_limits") else "Kubernetes' service levels"
    return f"{limits} are {'met' if result['held'] else 'MISSED'}"


def miss_reasons(result: Result) -> list[str]:
    """Why the limits were not met."""
    lines = [f"stopped early: {result['stopped']}"] if result["stopped"] else []
    for rows, source in ((result["calls"], ""), (result["served"], ", by the server's metrics")):
        for row in (row for row in rows if not row["held"]):
            slow = f"the 99th percentile is {format_latency(row['p99_ms'])}, the limit {format_limit(row['limit_ms'])}"
            why = f"{row['failed']} of {row['count']} failed" if row["p99_ms"] is None else slow
            lines.append(f"missed: {call_name(row)}{source}: {why}")
    lines += [f"gap: {gap}" for gap in result.get("gaps", ())]
    if not result["held"] and result.get("unstarted"):
        lines.append(f"{result['unstarted']} of the pods had not started when the run ended")
    if not result["held"] and result.get("last_error") and "last error" not in result["stopped"]:
        lines.append(result["last_error"])
    return lines


def summary_lines(result: Result) -> list[str]:
    """The lines below the tables: the verdict, its reasons, and the notes."""
    return [f"{describe_run(result)}: {verdict(result)}", *miss_reasons(result), *notes(result)]


def notes(result: Result) -> list[str]:
    """Totals, faults and caveats."""
    harness, lines = result["harness"], []
    if "verdict" not in result:
        lines.append("an earlier release made this result, and did not check that all pods started, or the rates")
    elif any(result["pods"].values()):
        lines.append("pods: " + ", ".join(f"{count} {state}" for state, count in result["pods"].items()))
    lines.append(
        f"the harness used {harness['cores']:.2f} of {harness['of']} cores, {harness['share']:.0%} of the CPU "
        "time used on this machine"
    )
    for fault in result["faults"]:
        gap = fault["gap"]
        after = "no request succeeded after it" if gap is None else f"requests succeeded again after {gap} s"
        lines.append(f"{fault['fault']} at {fault['at']:.1f} s" + ("" if "nodes" in fault else f": {after}"))
    if result["ready"] < result["nodes"]:
        lines.append(f"{result['nodes'] - result['ready']} of the nodes were not Ready when the run ended")
    if result["connections"] < result["nodes"] * result.get("connections_per_node", 1):
        sharing = result.get("sharing_nodes", result["nodes"])
        lines.append(
            f"{sharing} nodes shared connections: the limits of open files and ports allow {result['connections']}"
        )
    if result.get("uncertified_nodes"):
        lines.append(
            f"the cluster signed no certificate for {result['uncertified_nodes']} nodes, so they were impersonated"
        )
    if result.get("has_feed") is False:
        lines.append("the server has no feed, so the nodes had the watches of a kubelet and a kube-proxy")
    if harness["tired"]:
        advice = "the latencies include delays of the harness; try a lower --rate"
        if harness["share"] < _HARNESS_SHARE_MIN:
            advice = "the server or other programs used them; stop the others, or use more cores"
        lines.append(f"all cores of this machine were busy: {advice}")
    if result.get("has_policy") and not result["held"] and any(result["pods"].values()):
        lines.append("a policy has slowed down pod writes; if no operator creates pods, set 'place_all_pods' to false")
    if result["changes"]:
        lines.append(f"the watches received {result['changes']} changes")
    if result["errors"]:
        lines.append("failures: " + ", ".join(f"{count} {reason}" for reason, count in result["errors"].items()))
    return lines


def load_result(path: str) -> Result:
    """Read the output of `-o json`. Raises Refusal, OSError."""
    try:
        result: Result = next(documents(read_file(path, LARGE_FILE_BYTES_MAX)), {})
        format_result(result)
    except LimitError as error:
        raise Refusal(f"{path}: {error}") from None
    except ValueError, KeyError, TypeError, AttributeError:
        raise Refusal(
            f"{path} is not the result of a run", "create one with: knarr load SCENARIO -o json > FILE"
        ) from None
    return result


def format_comparison(one: Result, other: Result) -> str:
    sides = zip("AB", (one, other), strict=True)
    heads = [f"{side}: " + "\n   ".join(summary_lines(result)) for side, result in sides]
    return "\n\n".join(["\n".join(heads), *map(format_table, comparison_tables(one, other))])


def comparison_tables(one: Result, other: Result) -> list[list[Sequence[str]]]:
    """The latencies of two runs as a table, and their CPU time and memory as another. A ratio is B divided by A."""
    calls = [{call_name(row): row for row in result["calls"]} for result in (one, other)]
    latencies: list[Sequence[str]] = [("WHAT", "P50 A", "P50 B", "P99 A", "P99 B", "B/A", "LEVEL A", "LEVEL B")]
    for what in dict.fromkeys([*calls[0], *calls[1]]):
        both = [side.get(what) for side in calls]
        times = [format_latency(row[key]) if row else "-" for key in ("p50_ms", "p99_ms") for row in both]
        ratio = _ratio(*(row["p99_ms"] if row else None for row in both))
        latencies.append((what, *times, ratio, *(format_slo_status(row) if row else "-" for row in both)))
    sides = [usage_by_role(result) for result in (one, other)]
    usage: list[Sequence[str]] = [("PROCESS", "CPU A", "CPU B", "B/A", "MEMORY A", "MEMORY B", "B/A")]
    for process in sorted(
        dict.fromkeys([*sides[0], *sides[1]]), key=lambda role: (role == HARNESS, role == _AGENT, role == TOTAL)
    ):
        cpu, memory = zip(*(side.get(process, (None, None)) for side in sides), strict=True)
        cpu_cells = ["-" if each is None else f"{each:.1f} s" for each in cpu]
        memory_cells = ["-" if each is None else f"{each:.0f} MiB" for each in memory]
        usage.append((process, *cpu_cells, _ratio(*cpu), *memory_cells, _ratio(*memory)))
    return [latencies, usage] if len(usage) > 1 else [latencies]


def usage_by_role(result: Result) -> dict[str, tuple[float, float]]:
    """CPU seconds and peak MiB for each role, and for the whole control plane.

    The memory of a role's processes is added up only where they ran at the same time.
    """
    usage: dict[str, tuple[float, float]] = {}
    by_role: dict[str, list[dict[str, Any]]] = {}
    for row in result["processes"]:
        by_role.setdefault(row["process"].partition(" (")[0], []).append(row)
    for role, rows in by_role.items():
        together: Counter[float] = Counter()
        for row in rows:
            together.update({at: size for at, _, size in row["seconds"]})
        memory = max([*together.values(), *(row["memory_mib"] for row in rows)])
        usage[role] = sum(row["cpu_seconds"] for row in rows), memory
    if servers := [each for role, each in usage.items() if role not in (HARNESS, _AGENT)]:
        usage[TOTAL] = sum(cpu for cpu, _ in servers), sum(memory for _, memory in servers)
    return usage


def _ratio(one: float | None, other: float | None) -> str:
    return f"{other / one:.2f}" if one and other else "-"
