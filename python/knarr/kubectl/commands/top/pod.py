"""kubectl top pod"""

from datetime import UTC, datetime

from knarr.kubectl.command import Command
from knarr.kubectl.describe.values import duration, parse_timestamp
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.metrics import (
    TOP_FLAGS,
    fetch_metrics,
    format_usage,
    optional_name,
    total_usage,
    usage_sort_key,
)
from knarr.kubectl.printers.tabwriter import Table
from knarr.kubectl.resource.builder import ALL_NAMESPACES, FIELD_SELECTOR, SELECTOR, selector_params
from knarr.kubectl.session import Object, Params, Session

_DELAY_SECONDS = 120  # how long a new pod may lack metrics


def _top(session: Session, line: Line) -> None:
    flags, query = line.flags, selector_params(line.flags)
    name = optional_name(line)
    if name and any(query.values()):
        raise CommandError("only one of NAME or selector can be provided")
    pods = "pods" if flags.all_namespaces else f"namespaces/{session.namespace}/pods"
    metrics = fetch_metrics(session, pods, name, {"labelSelector": flags.selector})
    if metrics and flags.field_selector:
        selected = set(map(_namespace_and_name, session.get(f"/api/v1/{pods}", query)["items"] or ()))
        metrics = [pod for pod in metrics if _namespace_and_name(pod) in selected]
    if not metrics:
        _explain_missing_metrics(session, pods, query)
        session.warn("No resources found" + ("" if flags.all_namespaces else f" in {session.namespace} namespace."))
        return
    usage = [(pod, total_usage(container["usage"] for container in pod["containers"])) for pod in metrics]
    usage.sort(key=lambda pair: (usage_sort_key(flags.sort_by, pair[1]), *_namespace_and_name(pair[0])))
    rows: list[list[str]] = []
    swap = flags.show_swap
    for pod, total in usage:
        namespace, name = _namespace_and_name(pod)
        before = [namespace] if flags.all_namespaces else []
        if flags.containers:
            rows += [[*before, name, *row] for row in _container_rows(pod, flags.sort_by, swap=swap)]
        else:
            rows.append([*before, name, *format_usage(total, swap=swap)])
    head = ["NAMESPACE"] if flags.all_namespaces else []
    if flags.containers:
        head.append("POD")
    head += ["NAME", "CPU(cores)", "MEMORY(bytes)"]
    if swap:
        head.append("SWAP(bytes)")
    if flags.sum:
        empty = [""] * (len(head) - 2)
        rows += [
            [*empty, "________", "________"],
            [*empty, *format_usage(total_usage(total for _, total in usage), swap=swap)],
        ]
    if not flags.no_headers:
        rows.insert(0, head)
    session.say(Table().lines([*row, ""] for row in rows), end="")


def _namespace_and_name(pod: Object) -> tuple[str, str]:
    return pod["metadata"]["namespace"], pod["metadata"]["name"]


def _container_rows(pod: Object, sort_by: str, *, swap: bool) -> list[list[str]]:
    usage = [(container["name"], total_usage([container["usage"]])) for container in pod["containers"]]
    usage.sort(key=lambda pair: (usage_sort_key(sort_by, pair[1]), pair[0]))
    return [[name, *format_usage(amounts, swap=swap)] for name, amounts in usage]


def _explain_missing_metrics(session: Session, pods: str, query: Params) -> None:
    """Raise CommandError if there are pods. The message says whether they are too new to have metrics."""
    found = session.get(f"/api/v1/{pods}", query).get("items") or []
    for pod in found:
        age = (datetime.now(UTC) - parse_timestamp(pod["metadata"]["creationTimestamp"])).total_seconds()
        if age > _DELAY_SECONDS:
            namespace, name = _namespace_and_name(pod)
            raise CommandError(f"Metrics not available for pod {namespace}/{name}, age: {duration(age)}")
    if found:
        raise CommandError("metrics not available yet")


COMMAND = Command(
    usage="[NAME | -l SELECTOR]",
    help="Show how much cpu and memory pods use. New pods have no numbers for up to two minutes.",
    run=_top,
    flags=(
        SELECTOR,
        FIELD_SELECTOR,
        ALL_NAMESPACES,
        *TOP_FLAGS,
        Flag("containers", "Show each container.", default=False),
        Flag("sum", "Add a line with the total.", default=False),
    ),
    aliases=("pods", "po"),
)
