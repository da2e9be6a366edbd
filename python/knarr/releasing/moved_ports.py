"""Finds a changed port that the program will probably not open, because none of its settings names that port. Pure.

A plan judges ports only if the program's settings stay the same, because any variable may move a port. In other cases,
the gate usually detects a wrong port. But that is too late for a workload that has data and stops its old pod first.
The old pod is gone by then, and a workload that has run on its data is not rolled back.
"""

import base64
import re
from collections.abc import Iterator, Sequence
from typing import Final

from knarr.diagnosis.data_table import data_table
from knarr.diagnosis.pod_index import probed_port
from knarr.kits.objects import Object
from knarr.kits.text.wording import format_names
from knarr.planning.writes import Write
from knarr.releasing.probes import Probes
from knarr.releasing.writes import has_new_template, is_changed, pod_spec_of, stops_first

_PROBES: Final = ("startup", "readiness", "liveness")


def unexplained_port(write: Write, writes: Sequence[Write], probes: Probes) -> str:
    """Describe a port that the new pods must open, but that no changed setting names; "" if there is no such port.

    The result is a clause that follows the workload's name in a message.

    probes: must already have tried the entrances before the release.
    """
    before, after = write.before, write.after
    if not (before and after and has_new_template(write) and stops_first(after) and _writes_data(after)):
        return ""
    listeners = sorted({each for trial in probes.trials_before(before) for each in trial.listeners})
    if not listeners or _commands(before) != _commands(after):
        return ""
    wanted = {each.port for each in probes.gate_for(after)} | (_probed_ports(after) - _probed_ports(before))
    wanted -= {int(each.rpartition(":")[2]) for each in listeners}
    settings = [*(_variables(after) - _variables(before)), *_new_configuration(writes, write.namespace)]
    numbers = {number for text in settings for number in re.findall("[0-9]+", text)}
    if ports := [each for each in map(str, sorted(wanted)) if each not in numbers]:
        return (
            f"listens on {format_names(listeners)}, and neither its image, its command nor a changed setting"
            f" gives it the port {ports[0]}. If nothing opens that port, it stays down, because it has data"
        )
    return ""


def _writes_data(workload: Object) -> bool:
    return any(row.is_lasting and not row.is_read_only for row in data_table([workload]).values())


def _containers(workload: Object) -> list[Object]:
    spec = pod_spec_of(workload)
    return [*(spec.get("initContainers") or ()), *spec["containers"]]


def _commands(workload: Object) -> list[list[object]]:
    return [[each.get(field) for field in ("image", "command", "args")] for each in _containers(workload)]


def _probed_ports(workload: Object) -> set[int]:
    return {probed_port(each, probe) for each in _containers(workload) for probe in _PROBES} - {0}


def _variables(workload: Object) -> set[str]:
    variables = (variable for each in _containers(workload) for variable in each.get("env") or ())
    return {f"{each['name']}={each.get('value', '')}" for each in variables}


def _new_configuration(writes: Sequence[Write], namespace: str) -> Iterator[str]:
    """The values of the ConfigMaps and Secrets that the release creates or changes."""
    for write in writes:
        kind = write.resource.kind
        if write.after and write.namespace == namespace and kind in ("ConfigMap", "Secret") and is_changed(write):
            for value in (write.after.get("data") or {}).values():
                yield base64.b64decode(value).decode(errors="replace") if kind == "Secret" else value
