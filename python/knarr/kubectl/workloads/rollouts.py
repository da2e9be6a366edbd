"""What a rollout has done so far, and the earlier revisions of a workload.

A Deployment keeps its revisions as ReplicaSets. A DaemonSet or StatefulSet keeps them as ControllerRevisions. Source:
kubectl `pkg/polymorphichelpers/history.go`.
"""

from typing import Any, Final, NamedTuple

from knarr.client import rollouts
from knarr.client.errors import InputError
from knarr.client.resources import CONTROLLER_REVISIONS, REPLICA_SETS
from knarr.client.rollouts import REVISION, without_template_hash
from knarr.conventions.workload_kinds import ROLLOUT_KINDS, WORKLOAD_KINDS
from knarr.kits.objects import controller_uid
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Object, Place, Session
from knarr.values import selector_text
lazy from knarr.kubectl.describe.pods import describe_pod_template as describe
lazy from knarr.kubectl.describe.text import Text

CAUSE: Final = "kubernetes.io/change-cause"


def require_resource(line: Line) -> None:
    if not line.words and not line.flags.filename:
        raise CommandError("required resource not specified")


def check_kind(place: Place, what: str, long: str) -> None:
    """Check that the command supports the kind. `what` and `long` name the operation in the two error messages."""
    resource = place.served.resource
    group, kind = resource.group, resource.kind
    if kind in ROLLOUT_KINDS:
        return
    name = ".".join(filter(None, (kind, group)))
    if kind in (*WORKLOAD_KINDS, "Pod"):
        raise CommandError(f'no {long} has been implemented for "{name}"')
    raise CommandError(f'error retrieving {what} for "{name}", no visitor method exists for {{{group} {kind}}}')


def rollout_status(item: Object, revision: int = 0) -> tuple[str, bool]:
    """The rollout's status message, and whether it is complete. Raises CommandError."""
    try:
        return rollouts.rollout_status(item, revision)
    except (InputError, rollouts.RolloutFailed) as error:
        raise CommandError(str(error)) from None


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
    owned = [typed | each for each in found if controller_uid(each) == item["metadata"]["uid"]]
    return sorted(map(_parse_revision, owned), key=lambda revision: revision.number)


def _parse_revision(source: Object) -> Revision:
    if "revision" in source:
        template: dict[str, Any] = source["data"]["spec"]["template"]
        return Revision(source["revision"], {key: template[key] for key in template if key != "$patch"}, source)
    number = int((source["metadata"].get("annotations") or {}).get(REVISION) or 0)
    return Revision(number, source["spec"]["template"], source)


def describe_template(template: Object) -> str:
    """A pod template, as `describe` shows it, but with its cells not aligned."""
    lines: list[list[str]] = [[]]
    describe(Text(lines), template)
    # Continuation lines of a field start with the tab, without the field's indentation.
    return "".join((line.lstrip(" ") if line.lstrip(" ").startswith("\t") else line) + "\n" for line in lines[0])


def same_template(left: Object, right: Object) -> bool:
    """Whether two templates make the same pods. The pod-template-hash label is ignored."""
    return _normalize_template(left) == _normalize_template(right)


def _normalize_template(template: Object) -> Object:
    meta = {key: value for key, value in (template.get("metadata") or {}).items() if value}
    return without_template_hash(template | {"metadata": meta})
