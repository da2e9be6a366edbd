"""The metadata that is stored with a container's log lines. Pure."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from knarr.kits.objects import find_controller
from knarr.kits.text.timestamps import parse_time
lazy from knarr import _core

from ..pods.podspec import every_container

if TYPE_CHECKING:
    from knarr._core import LogLabels

    from ..pods import v1

_SCHEDULED_JOB = re.compile(r"(.+)-([0-9]{8,9})")
_LATE_MINUTES_MAX = 366 * 24 * 60


@dataclass(frozen=True, kw_only=True)
class LogSource:
    """One run of a container or, with `component`, one of knarr's own processes."""

    namespace: str = ""
    pod: str = ""
    uid: str = ""
    container: str = ""
    attempt: int = 0
    image: str = ""
    owners: tuple[str, ...] = ()
    labels: dict[str, str] | LogLabels = field(default_factory=dict)
    component: str = ""


class PodSources:
    """The LogSources of a pod's containers. Their common fields are computed once for each version of the pod."""

    def __init__(self) -> None:
        self._pod: Mapping[str, Any] | None = None
        self._shared = LogSource()
        self._images: dict[str, str] = {}

    def get(self, pod: v1.Pod, name: str, attempt: int) -> LogSource:
        if pod is not self._pod:
            self._update(pod)
        return replace(self._shared, container=name, attempt=attempt, image=self._images.get(name, ""))

    def _update(self, pod: v1.Pod) -> None:
        metadata, shared = pod["metadata"], self._shared
        if self._pod is None or self._pod["metadata"].get("labels") != metadata.get("labels"):
            shared = LogSource(
                namespace=metadata["namespace"],
                pod=metadata["name"],
                uid=metadata["uid"],
                labels=_core.LogLabels(metadata.get("labels") or {}),
            )
        self._pod, self._shared = pod, replace(shared, owners=owners(metadata))
        self._images = {each["name"]: each.get("image", "") for each in every_container(pod)}


def owners(metadata: Mapping[str, Any]) -> tuple[str, ...]:
    """Return Kind/name of a pod's controller, and of the Deployment or CronJob that owns the controller.

    A node may not read these objects, so the owner is derived from the controller's name. A ReplicaSet's name ends
    with the hash of the template. A Job's name ends with its scheduled time in minutes since 1970.
    """
    owner = find_controller(metadata.get("ownerReferences"))
    if owner is None:
        return ()
    kind, name = owner["kind"], owner["name"]
    template_hash = (metadata.get("labels") or {}).get("pod-template-hash")
    if kind == "ReplicaSet" and template_hash and name.endswith(f"-{template_hash}"):
        return f"{kind}/{name}", f"Deployment/{name.removesuffix(f'-{template_hash}')}"
    if kind == "Job" and (scheduled := _SCHEDULED_JOB.fullmatch(name)) and metadata.get("creationTimestamp"):
        created = parse_time(metadata["creationTimestamp"]).timestamp() / 60
        if abs(created - int(scheduled[2])) <= _LATE_MINUTES_MAX:
            return f"{kind}/{name}", f"CronJob/{scheduled[1]}"
    return (f"{kind}/{name}",)
