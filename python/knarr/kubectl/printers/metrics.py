"""Current usage of cpu and memory, from the metrics API, for `top`.

Source: kubectl `pkg/cmd/top` and `pkg/metricsutil`.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from knarr.codec import Quantity
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Object, Params, Session

TOP_FLAGS: Final = (
    Flag("sort-by", "Sort by cpu or memory, the largest first, instead of by name."),
    Flag("no-headers", "Print the table without its first line.", default=False),
    Flag("use-protocol-buffers", "Has no effect: metrics are requested as JSON.", default=True),
    Flag("show-swap", "Also show how much swap space is used.", default=False),
)

_GROUP: Final = "metrics.k8s.io"
_VERSIONS: Final = ("v1", "v1beta1")
_MEBIBYTE: Final = 1024 * 1024
_ZERO: Final = Quantity(0)

Usage = dict[str, Quantity]


def optional_name(line: Line) -> str:
    """Validate the arguments of `top`, and return the NAME or "". Raises CommandError."""
    if len(line.words) > 1:
        raise line.usage_error(f"{line.command.rpartition(' ')[2]} [NAME | -l label]")
    if line.flags.sort_by not in ("", "cpu", "memory"):
        raise CommandError("--sort-by accepts only cpu or memory")
    return line.words[0] if line.words else ""


def fetch_metrics(session: Session, path: str, name: str, query: Params) -> list[Object]:
    """Fetch the metrics of one object, or of all selected objects. `path` is relative to the metrics API. Raises
    ApiError, and CommandError if the cluster lacks that API."""
    groups = session.get("/apis")["groups"]
    versions = [each["version"] for group in groups if group["name"] == _GROUP for each in group["versions"]]
    version = next((each for each in versions if each in _VERSIONS), None)
    if version is None:
        raise CommandError("Metrics API not available")
    path = f"/apis/{_GROUP}/{version}/{path}"
    if name:
        return [session.get(f"{path}/{name}")]
    found: list[Object] = session.get(path, query).get("items") or []
    return found


def total_usage(amounts: Iterable[Mapping[str, str | Quantity]]) -> Usage:
    """The sum of cpu, memory and swap."""
    total = {"cpu": _ZERO, "memory": _ZERO, "swap": _ZERO}
    for each in amounts:
        for name in total:
            total[name] += Quantity(each.get(name, "0"))
    return total


def usage_sort_key(sort_by: str, usage: Usage) -> int:
    """A key that sorts by the chosen resource, the largest first. It is constant if `sort_by` is ""."""
    return -usage[sort_by].milli if sort_by else 0


def format_usage(usage: Usage, *, swap: bool) -> list[str]:
    """Format the usage as table cells: CPU (`250m`), memory (`128Mi`) and optionally swap."""
    sizes = ("memory", "swap") if swap else ("memory",)
    return [f"{usage['cpu'].milli}m", *(f"{usage[name].value // _MEBIBYTE}Mi" for name in sizes)]
