"""Records on a project's claims where a removed service had mounted them.

After `down`, no workload is left that the next `up` could compare the service's paths with.
"""

import json
from collections.abc import Iterator, Sequence
from typing import Final

from knarr.kits.objects import Object, annotations_of, at, is_condition_true, name_of

#: The prefix of a claim's annotations. Each is named after a service, and has the service's mounts of the claim.
_PREFIX: Final = "mounts.knarr.dev/"


def is_finished_task(workload: Object) -> bool:
    """Whether a workload is a Job that has completed, and was no server."""
    container = workload["spec"]["template"]["spec"]["containers"][0]
    return is_condition_true(workload, "Complete") and not {"ports", "readinessProbe"} & container.keys()


def changed_annotations(claim: Object, removed: Sequence[Object]) -> dict[str, str | None]:
    """The claim's annotations that must change before these workloads are removed. None removes an annotation.

    A finished task leaves no record, because it may only have filled the volume for a server of the same name.
    """
    wanted: dict[str, str | None] = {}
    for workload in removed:
        mounts = [] if is_finished_task(workload) else list(_mounts_of(workload, name_of(claim)))
        wanted[_PREFIX + name_of(workload)] = json.dumps(mounts) if mounts else None
    return {key: text for key, text in wanted.items() if annotations_of(claim).get(key) != text}


def _mounts_of(workload: Object, claim: str) -> Iterator[Object]:
    spec = workload["spec"]["template"]["spec"]
    names = {
        each["name"] for each in spec.get("volumes") or () if at(each, "persistentVolumeClaim", "claimName") == claim
    }
    for mount in spec["containers"][0].get("volumeMounts") or ():
        if mount["name"] in names:
            yield {key: mount[key] for key in ("mountPath", "subPath", "readOnly") if key in mount}


def earlier_workload(workload: Object, claims: Sequence[Object]) -> Object:
    """An outline of a service's workload with the mounts that the claims have recorded for the service."""
    mounts = [
        mount | {"name": name_of(claim)}
        for claim in claims
        for mount in _parse(annotations_of(claim).get(_PREFIX + name_of(workload), "[]"))
    ]
    names = dict.fromkeys(each["name"] for each in mounts)
    container = {"name": workload["spec"]["template"]["spec"]["containers"][0]["name"], "volumeMounts": mounts}
    volumes = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in names]
    spec = {"containers": [container], "volumes": volumes}
    return {"metadata": {"name": name_of(workload)}, "spec": {"template": {"spec": spec}}}


def _parse(text: str) -> list[Object]:
    """The mounts of an annotation; none if somebody has overwritten it."""
    try:
        return [
            {
                "mountPath": str(each["mountPath"]),
                "subPath": str(each.get("subPath", "")),
                "readOnly": bool(each.get("readOnly")),
            }
            for each in json.loads(text)
        ]
    except ValueError, LookupError, TypeError, AttributeError:
        return []
