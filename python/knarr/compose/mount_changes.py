"""Warns if a release hides a service's data from it, as a renamed volume or a mistyped path does."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath

from knarr.compose.component import Component
from knarr.kits.objects import Object


def warnings_for(component: Component, present: Object) -> Iterator[str]:
    """present: the service's workload before this release."""
    wanted = _lasting_mounts(component.workload)
    for path, (claim, part) in _lasting_mounts(present).items():
        if claim and wanted.get(path) != (claim, part):
            text = f"{component.title} no longer has the volume {claim} at {path}"
            text += ", so it does not find its earlier data there"
            is_kept = any(PurePosixPath(path).is_relative_to(each) for each in wanted)
            yield text if is_kept else f"{text}. What it writes to {path} is not kept"


def _lasting_mounts(workload: Object) -> dict[str, tuple[str, str]]:
    """The claim and the part of it, by path. A directory of the host has no claim."""
    spec = workload["spec"]["template"]["spec"]
    claims = {
        each["name"]: each.get("persistentVolumeClaim", {}).get("claimName", "")
        for each in spec.get("volumes") or ()
        if each.keys() & {"persistentVolumeClaim", "hostPath"}
    }
    return {
        each["mountPath"]: (claims[each["name"]], each.get("subPath", ""))
        for each in spec["containers"][0].get("volumeMounts") or ()
        if each["name"] in claims
    }
