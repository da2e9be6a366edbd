"""What a restart needs to know of a Deployment, StatefulSet or DaemonSet."""

import hashlib
import json
from typing import Any, Final, Protocol

from knarr.client.protocol import Object
from knarr.conventions.rollouts import RESTART_ON_CHANGE, RESTARTED, is_on

_MARK_LENGTH_MAX: Final = 1000


class Workload(Protocol):
    """The rows of all three controllers have these fields."""

    @property
    def uid(self) -> str: ...
    @property
    def deleted(self) -> str | None: ...
    @property
    def generation(self) -> int | None: ...
    @property
    def annotations(self) -> dict[str, str] | None: ...
    @property
    def spec(self) -> dict[str, Any] | None: ...
    @property
    def status(self) -> dict[str, Any] | None: ...


def restarts_on_change(workload: Workload) -> bool:
    return workload.deleted is None and is_on(workload.annotations, RESTART_ON_CHANGE)


def template_of(workload: Workload) -> Object:
    return (workload.spec or {}).get("template") or {}


def status_count(workload: Workload, field: str) -> int:
    return int((workload.status or {}).get(field) or 0)


def has_observed(workload: Workload, generation: int | None) -> bool:
    """Whether the workload's controller has acted on this generation."""
    return status_count(workload, "observedGeneration") >= (generation or 0)


def has_updated_pods(workload: Workload) -> bool:
    """Whether any pod has the current template."""
    return bool(status_count(workload, "updatedReplicas") or status_count(workload, "updatedNumberScheduled"))


def restart_mark(template: Object) -> str:
    """The annotation of the last restart, or "". A value longer than any that knarr writes is truncated."""
    annotations: dict[str, str] = (template.get("metadata") or {}).get("annotations") or {}
    return annotations.get(RESTARTED, "")[:_MARK_LENGTH_MAX]


def template_digest(template: Object) -> str:
    """A digest of the template without its restart annotation."""
    metadata = template.get("metadata") or {}
    annotations = {key: text for key, text in (metadata.get("annotations") or {}).items() if key != RESTARTED}
    rest = template | {"metadata": metadata | {"annotations": annotations}}
    return hashlib.sha256(json.dumps(rest, sort_keys=True).encode()).hexdigest()
