"""Annotations that report anomalies in the directories of local volumes. volume_verdicts.py judges claims by them.

knarr.dev/volume-directories    on a Node: a JSON map from volume name to `DirectoryReport`, written by the agent
knarr.dev/left-behind           on a PersistentVolume: the hosts that a restore could not reach, as JSON. Each has
                                the Unix time of the backup that replaced its directory, or 0 if the restored data
                                did not come from a backup
"""

import json
from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple, get_args

from knarr.kits.objects import Object, annotations_of

DIRECTORIES_ANNOTATION: Final = "knarr.dev/volume-directories"
LEFT_BEHIND_ANNOTATION: Final = "knarr.dev/left-behind"
REPORTS_MAX: Final = 200
"""The most reports on one Node. They take about 35 kB of the 256 kB that an object has for annotations."""

DirectoryState = Literal["present", "absent", "binned", "replaced"]
"""`replaced`: there is a directory, but a running container has an earlier one."""


class DirectoryReport(NamedTuple):
    state: DirectoryState = "present"
    path: str = ""
    pod: str = ""  # a running pod that still uses the vanished directory
    written: int = 0  # the Unix time of the last change. It is measured only for an unconfirmed volume.


def format_reports(reports: Mapping[str, DirectoryReport]) -> str:
    """The value of the annotation; "" if there is nothing to report."""
    names = sorted(reports, key=lambda name: (reports[name] == DirectoryReport(), name))[:REPORTS_MAX]
    fields = {name: {key: value for key, value in reports[name]._asdict().items() if value} for name in names}
    return json.dumps(fields, separators=(",", ":")) if fields else ""


def directory_reports(node: Object) -> dict[str, DirectoryReport]:
    """The valid reports of a Node."""
    reports = {}
    for name, fields in _json_object(node, DIRECTORIES_ANNOTATION).items():
        if isinstance(fields, dict) and fields.get("state") in get_args(DirectoryState):
            path = str(fields.get("path", ""))
            pod = str(fields.get("pod", ""))
            reports[name] = DirectoryReport(fields["state"], path, pod, int(_time(fields.get("written"))))
    return reports


def left_behind(volume: Object) -> dict[str, float]:
    return {host: _time(time) for host, time in _json_object(volume, LEFT_BEHIND_ANNOTATION).items()}


def _time(value: object) -> float:
    return value if isinstance(value, int | float) and 0 < value < 1 << 36 else 0


def _json_object(item: Object, annotation: str) -> dict[str, Any]:
    try:
        parsed = json.loads(annotations_of(item).get(annotation) or "{}")
    except ValueError, RecursionError:
        return {}
    return parsed if isinstance(parsed, dict) else {}
