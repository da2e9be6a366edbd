"""ControllerRevisions: the former templates of a StatefulSet or DaemonSet, so that `kubectl rollout undo` can
restore one.

Each contains a number, and a strategic merge patch that replaces the template. The newest template has the highest
number. Source: kubernetes `pkg/controller/history/controller_history.go`.

A revision whose labels were edited stays in the history. Unlike in Kubernetes, the labels are not restored.
"""

import json
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from itertools import count
from typing import Annotated, Any, Final

from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONTROLLER_REVISIONS
from knarr.codec import json_dumps
from knarr.controllers._ownership import confirm_adoptable, controlled_rows
from knarr.controllers._plans import delete_object, patch_object, with_kind
from knarr.controllers.runtime.declare import Identity, ObjectRow, Views, Watch, paths_of
from knarr.controllers.runtime.objects import adopt, controller_reference, safe_encode_hash
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import ItsController, SelectedBy
from knarr.conventions.release_gate import current_gate

_PREFIX_MAX: Final = 223  # The maximum length of the owner's name within a revision's name.


class Revision(ObjectRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    number: Annotated[int | None, "revision"]  # the template's revision number
    data: Annotated[dict[str, Any] | None, "data"]

    @property
    def template(self) -> dict[str, Any]:
        """The pod template, or {} if there is none: the API does not validate a revision's data."""
        match self.data:
            case {"spec": {"template": {"spec": dict()} as content}}:
                return {key: value for key, value in content.items() if key != "$patch"}
        return {}

    def hash(self, label: str) -> str:
        return (self.labels or {}).get(label, self.name)


class RevisionOwner(ObjectRow):
    """The fields that StatefulSets and DaemonSets have in common."""

    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    generation: Annotated[int | None, "metadata.generation"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    selector: Annotated[dict[str, Any] | None, "spec.selector"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    status: Annotated[dict[str, Any] | None, "status"]

    def spec_field(self, field: str) -> Any:
        return (self.spec or {}).get(field)

    @property
    def gate(self) -> str | None:
        return current_gate(self.annotations, self.spec_field("template"))

    @property
    def min_ready(self) -> int:
        return int(self.spec_field("minReadySeconds") or 0)


@dataclass(frozen=True, slots=True)
class LatestRevision:
    """The ControllerRevision of a StatefulSet's or DaemonSet's current template."""

    name: str
    hash: str  # The suffix of the revision's name.
    collisions: int  # the number of name collisions
    duplicates: tuple[Revision, ...] = ()  # older revisions of the same template


def revision_watches(resource: Resource, row: type[RevisionOwner]) -> tuple[Watch, Watch]:
    """Build the ControllerRevision watches.

    A changed revision wakes its owner. It also wakes each set that may adopt the revision or may need its name.
    """
    selected = SelectedBy(row, "spec.selector", fields=("metadata.labels", "metadata.ownerReferences"))
    owned = ItsController(resource.kind, fields=(*paths_of(Revision), "metadata.ownerReferences"))
    return Watch(CONTROLLER_REVISIONS, Revision, (owned, selected), labels=True), Watch(CONTROLLER_REVISIONS, Identity)


def revision_data(template: dict[str, Any] | None) -> Object:
    """The `data` of a template's revision. Its keys are in kube-controller-manager's order, because clients find the
    revision by comparing the text."""
    content: Object = json.loads(
        json.dumps({"spec": {"template": {"$patch": "replace", **(template or {})}}}, sort_keys=True)
    )
    return content


def _without_nulls(value: Any) -> Any:
    """Drop null fields for comparison: older Kubernetes wrote `creationTimestamp: null` into revisions."""
    if isinstance(value, dict):
        return {key: _without_nulls(content) for key, content in value.items() if content is not None}
    return [_without_nulls(content) for content in value] if isinstance(value, list) else value


def data_hashes(data: Object, collisions: int) -> Iterator[str]:
    """Yield a hash for each collision count, starting at `collisions`.

    As in Kubernetes' StatefulSet controller, the hash is FNV-1 of the data's JSON and the count.
    """
    common = _fnv1(0x811C9DC5, json_dumps(data))
    return (safe_encode_hash(_fnv1(common, str(number).encode())) for number in count(collisions))


def _fnv1(value: int, text: bytes) -> int:
    for byte in text:
        value = ((value * 0x01000193) & 0xFFFFFFFF) ^ byte
    return value


def claim_revisions(views: Views, plan: Plan, resource: Resource, found: RevisionOwner) -> list[Revision]:
    """The revisions of a set, oldest template first. Revisions without a controller are adopted."""
    lens = views[Revision]
    revisions = controlled_rows(views, Revision, found.namespace, found.uid)
    for orphan in confirm_adoptable(views, resource, found, lens.orphans(found.selector, found.namespace)):
        owner = controller_reference(resource, found.name, found.uid)
        plan.writes.append(adopt(CONTROLLER_REVISIONS, orphan.namespace, orphan.name, orphan.uid, owner))
        revisions.append(orphan)
    return sorted(revisions, key=lambda row: (row.number or 0, row.created or "", row.name))


def ensure_latest_revision(
    views: Views, plan: Plan, resource: Resource, found: RevisionOwner, revisions: list[Revision], label: str
) -> LatestRevision:
    """Find or create the revision of the current template. If the set has returned to an old template, that template's
    revision gets the highest number. label: the label with a revision's hash."""
    template = found.spec_field("template") or {}
    data = revision_data(template)
    collisions = int((found.status or {}).get("collisionCount") or 0)
    number = max((row.number or 0 for row in revisions), default=0) + 1
    equal = [row for row in revisions if row.data == data]
    if not equal and revisions and _without_nulls(revisions[-1].data) == _without_nulls(data):
        equal = revisions[-1:]
    if equal:
        same = equal[-1]
        if same is not revisions[-1]:
            plan.writes.append(patch_object(CONTROLLER_REVISIONS, same, {"revision": number}))
        return LatestRevision(same.name, same.hash(label), collisions, tuple(equal[:-1]))
    for digest in data_hashes(data, collisions):
        name = f"{found.name[:_PREFIX_MAX]}-{digest}"
        taken = views[Revision].get(found.namespace, name)
        if taken is None:
            break
        if taken.data == data:
            # An earlier set with this name still owns the revision. Use the revision anyway, because another name would
            # restart the adopted pods.
            return LatestRevision(name, digest, collisions)
        collisions += 1
    metadata: Object = {
        "name": name,
        "labels": {**((template.get("metadata") or {}).get("labels") or {}), label: digest},
        "ownerReferences": [controller_reference(resource, found.name, found.uid)],
    }
    if found.annotations:  # including the change cause, which `kubectl rollout history` shows
        metadata["annotations"] = found.annotations
    body = with_kind(CONTROLLER_REVISIONS, metadata=metadata, data=data, revision=number)
    plan.writes.append(Write("create", CONTROLLER_REVISIONS, found.namespace, body=body))
    return LatestRevision(name, digest, collisions)


def prune_history(found: RevisionOwner, past: list[Revision], used: Collection[str], group: int) -> list[Write]:
    """Delete the oldest revisions in `past` beyond the history limit, except those named in `used`."""
    limit = found.spec_field("revisionHistoryLimit")
    if limit is None or not 0 <= limit < len(past):
        return []
    unused = [row for row in past if row.name not in used]
    return [delete_object(CONTROLLER_REVISIONS, row, group=group) for row in unused[: len(past) - int(limit)]]
