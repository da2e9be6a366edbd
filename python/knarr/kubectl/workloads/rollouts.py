"""What a rollout has done so far, and the earlier revisions of a workload.

Deployments keep their revisions as ReplicaSets, DaemonSets and StatefulSets as ControllerRevisions. Source: kubectl
`pkg/polymorphichelpers/rollout_status.go` and `history.go`.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from knarr.client.resources import CONTROLLER_REVISIONS, REPLICA_SETS
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.resource.mutation import without_template_hash
from knarr.kubectl.session import Object, Place, Session
from knarr.values import selector_text

CAUSE: Final = "kubernetes.io/change-cause"
REVISION: Final = "deployment.kubernetes.io/revision"

#: Kinds that run pods, but have no revisions.
_KINDS_WITHOUT_REVISIONS: Final = ("CronJob", "Job", "Pod", "ReplicaSet", "ReplicationController")


def require_resource(line: Line) -> None:
    if not line.words and not line.flags.filename:
        raise CommandError("required resource not specified")


def check_kind(place: Place, what: str, long: str) -> None:
    """Check that the command supports the kind. `what` and `long` name the operation in the two error messages."""
    resource = place.served.resource
    group, kind = resource.group, resource.kind
    if kind in ("Deployment", "DaemonSet", "StatefulSet"):
        return
    name = ".".join(filter(None, (kind, group)))
    if kind in _KINDS_WITHOUT_REVISIONS:
        raise CommandError(f'no {long} has been implemented for "{name}"')
    raise CommandError(f'error retrieving {what} for "{name}", no visitor method exists for {{{group} {kind}}}')


# ---- status ----


def rollout_status(item: Object, revision: int = 0) -> tuple[str, bool]:
    """The rollout's status message, and whether it is complete. Raises CommandError if it has failed, or is not at
    `revision` (0: any)."""
    match item["kind"]:
        case "Deployment":
            return _deployment_status(item, revision)
        case "DaemonSet":
            return _daemon_set_status(item)
        case "StatefulSet":
            return _stateful_set_status(item)
    group = item["apiVersion"].rpartition("/")[0]
    kind = ".".join(filter(None, (item["kind"], group)))
    raise CommandError(f"no status viewer has been implemented for {kind}")


def _deployment_status(item: Object, revision: int) -> tuple[str, bool]:
    meta, spec, found = item["metadata"], item["spec"], item.get("status") or {}
    name = f'deployment "{meta["name"]}"'
    running = int((meta.get("annotations") or {}).get(REVISION) or 0)
    if revision and revision != running:
        raise CommandError(f"desired revision ({revision}) is different from the running revision ({running})")
    if meta.get("generation", 0) > found.get("observedGeneration", 0):
        return "Waiting for deployment spec update to be observed...", False
    conditions = {each["type"]: each.get("reason") for each in found.get("conditions") or ()}
    if conditions.get("Progressing") == "ProgressDeadlineExceeded":
        raise CommandError(f"{name} exceeded its progress deadline")
    wanted = spec.get("replicas", 1)
    total, updated, available = (found.get(key, 0) for key in ("replicas", "updatedReplicas", "availableReplicas"))
    waiting = f"Waiting for {name} rollout to finish: "
    if updated < wanted:
        return f"{waiting}{updated} out of {wanted} new replicas have been updated...", False
    if total > updated:
        return f"{waiting}{total - updated} old replicas are pending termination...", False
    if available < updated:
        return f"{waiting}{available} of {updated} updated replicas are available...", False
    return f"{name} successfully rolled out", True


def _daemon_set_status(item: Object) -> tuple[str, bool]:
    meta, found = item["metadata"], item.get("status") or {}
    _check_strategy(item)
    if meta.get("generation", 0) > found.get("observedGeneration", 0):
        return "Waiting for daemon set spec update to be observed...", False
    name = f'daemon set "{meta["name"]}"'
    fields = ("desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable")
    wanted, updated, available = (found.get(key, 0) for key in fields)
    waiting = f"Waiting for {name} rollout to finish: "
    if updated < wanted:
        return f"{waiting}{updated} out of {wanted} new pods have been updated...", False
    if available < wanted:
        return f"{waiting}{available} of {wanted} updated pods are available...", False
    return f"{name} successfully rolled out", True


def _stateful_set_status(item: Object) -> tuple[str, bool]:
    spec, found = item["spec"], item.get("status") or {}
    _check_strategy(item)
    observed = found.get("observedGeneration", 0)
    if not observed or item["metadata"].get("generation", 0) > observed:
        return "Waiting for statefulset spec update to be observed...", False
    wanted, ready, updated = spec.get("replicas", 1), found.get("readyReplicas", 0), found.get("updatedReplicas", 0)
    if ready < wanted:
        return f"Waiting for {wanted - ready} pods to be ready...", False
    rolling = spec["updateStrategy"].get("rollingUpdate")
    if rolling is not None:
        new = wanted - rolling.get("partition", wanted)
        if updated < new:
            waiting = "Waiting for partitioned roll out to finish: "
            return f"{waiting}{updated} out of {new} new pods have been updated...", False
        return f"partitioned roll out complete: {updated} new pods have been updated...", True
    current, update = found.get("currentRevision", ""), found.get("updateRevision", "")
    if current != update:
        waiting = "waiting for statefulset rolling update to complete "
        return f"{waiting}{updated} pods at revision {update}...", False
    pods = found.get("currentReplicas", 0)
    return f"statefulset rolling update complete {pods} pods at revision {current}...", True


def _check_strategy(item: Object) -> None:
    if item["spec"]["updateStrategy"].get("type") != "RollingUpdate":
        raise CommandError("rollout status is only available for RollingUpdate strategy type")


# ---- history ----


class Revision(NamedTuple):
    number: int
    template: Object  # the pod template
    source: Object  # the object that stores the revision

    @property
    def cause(self) -> str:
        cause: str = (self.source["metadata"].get("annotations") or {}).get(CAUSE, "")
        return cause


def list_revisions(session: Session, place: Place, item: Object) -> list[Revision]:
    """The workload's revisions, oldest first. Raises ApiError."""
    resource = REPLICA_SETS if item["kind"] == "Deployment" else CONTROLLER_REVISIONS
    query = {"labelSelector": selector_text(item["spec"]["selector"])}
    found = session.get(resource.path(place.namespace), query).get("items") or []
    typed = {"kind": resource.kind, "apiVersion": resource.api_version}
    owned = [typed | each for each in found if _is_controlled(each, item["metadata"]["uid"])]
    return sorted(map(_parse_revision, owned), key=lambda revision: revision.number)


def _parse_revision(source: Object) -> Revision:
    if "revision" in source:
        template: dict[str, Any] = source["data"]["spec"]["template"]
        return Revision(source["revision"], {key: template[key] for key in template if key != "$patch"}, source)
    number = int((source["metadata"].get("annotations") or {}).get(REVISION) or 0)
    return Revision(number, source["spec"]["template"], source)


def _is_controlled(item: Object, uid: str) -> bool:
    owners = item["metadata"].get("ownerReferences") or ()
    return any(owner.get("controller") and owner["uid"] == uid for owner in owners)


def describe_template(template: Object) -> str:
    """A pod template, as `describe` shows it, but with its cells not aligned."""
    from knarr.kubectl.describe.pods import describe_pod_template as describe
    from knarr.kubectl.describe.text import Text

    lines: list[list[str]] = [[]]
    describe(Text(lines), template)
    # Continuation lines of a field start with the tab, without the field's indentation.
    return "".join((line.lstrip(" ") if line.lstrip(" ").startswith("\t") else line) + "\n" for line in lines[0])


def same_template(left: Object, right: Object) -> bool:
    """Whether two templates make the same pods. The hash of a ReplicaSet does not count."""
    return _normalize_template(left) == _normalize_template(right)


def _normalize_template(template: Object) -> Object:
    meta = {key: value for key, value in (template.get("metadata") or {}).items() if value}
    return without_template_hash(template | {"metadata": meta})
