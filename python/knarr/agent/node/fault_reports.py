"""Collects what the node's probes find, for the Node's annotation. See `conventions/node_reports.py`."""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from knarr.conventions import node_faults
from knarr.conventions.faults import FaultType
from knarr.conventions.node_reports import KEY, Fields, Report, encode, reports_of
from knarr.kits.tasks import TaskFailure
from knarr.kits.text.timestamps import format_time

INHERITED_SECONDS: Final = 180.0
"""The reports of the previous agent stay until their probe has a result, but at most this long. Otherwise each
restart would seem to end them."""


class FaultReports:
    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._reports: dict[str, list[Report]] = {}  # by code
        self._inherited: list[Report] | None = None
        self._inherited_until = time.monotonic() + INHERITED_SECONDS

    def report(self, fault: FaultType, instances: Sequence[Fields]) -> None:
        """Replace a fault's instances, each of which is given as its fields. An empty list ends the fault."""
        if self._set(fault, instances):
            self._on_change()

    def describe_conditions(
        self, has_pressure: bool, namespaces: Collection[str], claims: str, images: str, tasks: Sequence[str]
    ) -> None:
        """Update the fault reports with the details of the Node's conditions, before the conditions are written."""
        facts = {"namespaces": ", ".join(namespaces), "largestClaims": claims, "unusedImages": images}
        disk = [known] if (known := {name: value for name, value in facts.items() if value}) else []
        self._set(node_faults.DISK_PRESSURE, disk if has_pressure else [])
        self._set(node_faults.BEYOND_SHARE, disk if namespaces and not has_pressure else [])
        self._set(node_faults.TASKS_FAILING, [{"tasks": " ".join(tasks)}] if tasks else [])

    def _set(self, fault: FaultType, instances: Sequence[Fields]) -> bool:
        """Replace a fault's reports. Returns whether they have changed."""
        before = self._reports.get(fault.code)
        if before is None:
            before = [each for each in self._inherited or () if each.code == fault.code]
        since = before[0].since if before else format_time(time.time())
        self._reports[fault.code] = [Report(fault.code, fields, since, fault.severity) for fields in instances]
        return self._reports[fault.code] != before

    def metadata_patch(self, node: dict[str, Any]) -> dict[str, Any]:
        """The changes that the Node's metadata needs."""
        if self._inherited is None:
            self._inherited = []
            with suppress(ValueError):
                self._inherited = reports_of(node)
        if time.monotonic() > self._inherited_until:
            self._inherited = []
        reports = [each for each in self._inherited if each.code not in self._reports]
        reports += [each for instances in self._reports.values() for each in instances]
        text = encode(sorted(reports, key=lambda each: each.code))
        wanted = {"annotations": text, "labels": text and "true"}
        metadata = node["metadata"]
        return {field: {KEY: value} for field, value in wanted.items() if (metadata.get(field) or {}).get(KEY) != value}


def critical_first(failures: Mapping[str, TaskFailure]) -> list[str]:
    """The names of the failed tasks, the critical ones first."""
    return sorted(failures, key=lambda name: (not failures[name].critical, name))
