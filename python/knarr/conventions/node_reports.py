"""How an agent reports its node's faults: in an annotation of the Node, which is written only when it changes.

    label       knarr.dev/faults: "true"         lets a list select these Nodes
    annotation  knarr.dev/faults: [{"code": "DiskFull", "severity": "error", "since": TIME, "fields": {...}}]

A report has no readable text, because `node_faults` generates the text. The severity is included for older releases
that do not know the report's code.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from knarr.conventions.faults import SEVERITIES, Severity
from knarr.kits.objects import Object, annotations_of

KEY: Final = "knarr.dev/faults"
REPORTS_MAX: Final = 32

Fields = Mapping[str, str]


class Report(NamedTuple):
    code: str
    fields: Fields
    since: str = ""  # by the node's clock
    severity: Severity = "error"


def encode(reports: Iterable[Report]) -> str | None:
    """The annotation's value; None if there is no report."""
    entries = [each._asdict() for each in reports][:REPORTS_MAX]
    return json.dumps(entries, sort_keys=True) if entries else None


def reports_of(node: Object) -> list[Report]:
    """The reports in a Node, current or not. Raises ValueError if the annotation is damaged."""
    if not (text := annotations_of(node).get(KEY)):
        return []
    try:
        return [_decode(each) for each in json.loads(text)[:REPORTS_MAX]]
    except (LookupError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"not a list of reports: {error!r}") from None


def _decode(entry: Object) -> Report:
    fields = {name: str(value) for name, value in entry.get("fields", {}).items()}
    severity: Severity = entry["severity"] if entry.get("severity") in SEVERITIES else "error"
    return Report(str(entry["code"]), fields, str(entry.get("since", "")), severity)
