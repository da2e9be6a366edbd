"""A StatefulSet and its pods. Each pod has an ordinal, which determines its stable name.

Source: kubernetes `pkg/controller/statefulset/stateful_set_utils.go`.

An adopted pod counts even if it lacks the volumes of its claims, and the next update replaces it. Kubernetes instead
retries a change of the pod that the API rejects.
"""

import re
from dataclasses import dataclass
from itertools import islice
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import STATEFUL_SETS
from knarr.controllers._pods import pod_from_template
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.workloads._release_gate import (
    GATE_FIELD,
)
from knarr.controllers.workloads._revisions import RevisionOwner
from knarr.conventions.release_gate import ANSWERING

REVISION: Final = "controller-revision-hash"
_NAME: Final = "statefulset.kubernetes.io/pod-name"
_INDEX: Final = "apps.kubernetes.io/pod-index"
_MISSING_MAX: Final = 500  # The most pods created per reconcile, because a set may ask for two billion replicas.
_ORDINAL_MAX: Final = 2**32  # the first ordinal and the size have 31 bits each
_MEMBER: Final = re.compile(r"(.*)-(0|[1-9][0-9]*)")


class StatefulSet(RevisionOwner):
    @property
    def replicas(self) -> int:
        value = self.spec_field("replicas")
        return 1 if value is None else int(value)

    @property
    def start(self) -> int:
        """The first ordinal."""
        return int((self.spec_field("ordinals") or {}).get("start") or 0)

    @property
    def ordered(self) -> bool:
        """Whether each pod must wait until all earlier pods are available."""
        return bool(self.spec_field("podManagementPolicy") != "Parallel")

    @property
    def rolling(self) -> bool:
        return bool((self.spec_field("updateStrategy") or {}).get("type") != "OnDelete")

    @property
    def partition(self) -> int | None:
        """How many pods, counted from the first, keep their template; None if not set."""
        given = (self.spec_field("updateStrategy") or {}).get("rollingUpdate")
        return None if given is None else int(given.get("partition") or 0)

    @property
    def max_unavailable(self) -> int:
        """How many pods may be unavailable during an update. A percentage is rounded down, but not to 0."""
        given = ((self.spec_field("updateStrategy") or {}).get("rollingUpdate") or {}).get("maxUnavailable") or 1
        return max(1, int(given.removesuffix("%")) * self.replicas // 100 if isinstance(given, str) else int(given))

    @property
    def claims(self) -> list[dict[str, Any]]:
        """The claim templates for each pod."""
        return self.spec_field("volumeClaimTemplates") or []

    def reference(self) -> Object:
        return controller_reference(STATEFUL_SETS, self.name, self.uid)


class Pod(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_since: Annotated[str | None, "status.conditions[type=Ready].lastTransitionTime"]
    # This message changes when a claim disappears, so even a claim without the set's labels causes a reconcile.
    unscheduled: Annotated[str | None, "status.conditions[type=PodScheduled].message"]
    gate: Annotated[str | None, GATE_FIELD]
    answering: Annotated[str | None, f"status.conditions[type={ANSWERING}].status"]

    @property
    def is_held(self) -> bool:
        """Whether the pod belongs to a release, and has not passed its gate."""
        return self.gate is not None and "True" not in (self.answering, self.ready)

    @property
    def ended(self) -> bool:
        return self.phase in ("Succeeded", "Failed")


@dataclass(frozen=True, slots=True)
class Member:
    """An ordinal and its pod, if that exists."""

    ordinal: int
    name: str
    pod: Pod | None
    template: str  # the name of the ControllerRevision that the pod has or will have


def ordinal_of(found: StatefulSet, name: str) -> int | None:
    """The ordinal in a pod's name, or None if the name does not belong to the set."""
    parts = _MEMBER.fullmatch(name)
    return int(parts[2]) if parts and parts[1] == found.name and int(parts[2]) < _ORDINAL_MAX else None


def desired_and_surplus_members(
    found: StatefulSet, pods: list[Pod], current: str, update: str
) -> tuple[list[Member], list[Member]]:
    """The desired members, and the surplus members with the highest ordinal first.

    A missing pod gets the revision `current` or `update`, depending on the partition. Without a partition, the choice
    depends on how many pods still have the current revision. At most _MISSING_MAX missing pods are included.
    """
    by_ordinal = {ordinal: pod for pod in pods if (ordinal := ordinal_of(found, pod.name)) is not None}
    kept = found.partition
    if kept is None:
        # A parallel set must not create a pod with the old template here. Such a set replaces unavailable old pods at
        # once, so it would delete and recreate that pod forever.
        kept = int((found.status or {}).get("currentReplicas") or 0) if found.rolling and found.ordered else 0

    def member(ordinal: int) -> Member:
        pod = by_ordinal.get(ordinal)
        template = current if ordinal < found.start + kept else update
        if pod is not None:
            template = (pod.labels or {}).get(REVISION, "")
        return Member(ordinal, f"{found.name}-{ordinal}", pod, template)

    wanted = range(found.start, found.start + found.replicas)
    beyond = sorted((ordinal for ordinal in by_ordinal if ordinal not in wanted), reverse=True)
    missing = islice((ordinal for ordinal in wanted if ordinal not in by_ordinal), _MISSING_MAX)
    within = sorted([*missing, *(ordinal for ordinal in by_ordinal if ordinal in wanted)])
    return [member(ordinal) for ordinal in within], [member(ordinal) for ordinal in beyond]


def identity_labels(member: Member) -> dict[str, str]:
    """Labels with which a Service or a user can select this single pod."""
    return {_NAME: member.name, _INDEX: str(member.ordinal)}


def has_identity_label(pod: Pod) -> bool:
    return (pod.labels or {}).get(_NAME) == pod.name


def new_pod(found: StatefulSet, member: Member, template: dict[str, Any]) -> Object:
    """The pod of an ordinal, with its own name as hostname and a volume for each of its claims."""
    pod = pod_from_template(template, found.reference())
    metadata = pod["metadata"]
    metadata["name"] = member.name
    metadata["labels"] = {**(metadata.get("labels") or {}), **identity_labels(member), REVISION: member.template}
    claimed = {claim["metadata"]["name"] for claim in found.claims}
    volumes = [
        {"name": name, "persistentVolumeClaim": {"claimName": f"{name}-{member.name}"}} for name in sorted(claimed)
    ]
    volumes += [volume for volume in pod["spec"].get("volumes") or () if volume["name"] not in claimed]
    pod["spec"] = pod["spec"] | {"hostname": member.name}
    if found.spec_field("serviceName"):
        pod["spec"]["subdomain"] = found.spec_field("serviceName")
    if volumes:
        pod["spec"]["volumes"] = volumes
    return pod
