"""ControllerRevisions: the former templates of a StatefulSet or DaemonSet, so that `kubectl rollout undo` can
restore one.

Each contains a number, and a strategic merge patch that replaces the template. The newest template has the highest
number. Source: kubernetes `pkg/controller/history/controller_history.go`.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import dataclass
from typing import Annotated, Any, Final, NamedTuple, Protocol

from knarr.client.protocol import Object, Resource
from knarr.codec import json_dumps
from knarr.controllers._ownership import adoptable, beside
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.objects import CONTROLLER_REVISIONS, adopt, controller_reference, safe_name
from knarr.controllers.runtime.plan import Plan, Write

_PREFIX_MAX: Final = 223  # characters of the owner's name in that of a revision


class Revision(NamedTuple):
    """number: that of the template; revision: that of the object, as in every row."""

    namespace: str
    name: str
    uid: str
    revision: int
    created: Annotated[str | None, "metadata.creationTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    number: Annotated[int | None, "revision"]
    data: Annotated[dict[str, Any] | None, "data"]

    @property
    def template(self) -> dict[str, Any]:
        """Empty if there is none: the API does not validate a revision's data."""
        match self.data:
            case {"spec": {"template": {"spec": dict()} as held}}:
                return {key: value for key, value in held.items() if key != "$patch"}
        return {}


class Set(Protocol):
    """The fields of a StatefulSet or a DaemonSet that are read here."""

    @property
    def namespace(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def uid(self) -> str: ...
    @property
    def annotations(self) -> dict[str, str] | None: ...
    @property
    def selector(self) -> dict[str, Any] | None: ...
    @property
    def spec(self) -> dict[str, Any] | None: ...
    @property
    def status(self) -> dict[str, Any] | None: ...


@dataclass(frozen=True, slots=True)
class Newest:
    """The revision of a set's template. hash: the end of its name; collisions: how many other names were taken."""

    name: str
    hash: str
    collisions: int


def data_of(template: dict[str, Any] | None) -> Object:
    """What a revision holds of this template, in the order in which kube-controller-manager writes it: clients find the
    revision of a template by comparing the text."""
    held: Object = json.loads(
        json.dumps({"spec": {"template": {"$patch": "replace", **(template or {})}}}, sort_keys=True)
    )
    return held


def data_hash(data: Object, collisions: int) -> str:
    """The same hash as in kube-controller-manager for a StatefulSet: FNV-1 of the data's text and the number of
    collisions."""
    text = json_dumps(data) + str(collisions).encode()
    value = 0x811C9DC5
    for byte in text:
        value = ((value * 0x01000193) & 0xFFFFFFFF) ^ byte
    return safe_name(value)


def history(views: Views, plan: Plan, resource: Resource, found: Set) -> list[Revision]:
    """The revisions of a set, oldest template first. Those without a controller are adopted."""
    lens = views[Revision]
    revisions = beside(found, lens.controlled_by(found.uid))
    for orphan in adoptable(views, resource, found, lens.orphans(found.selector, found.namespace)):
        owner = controller_reference(resource, found.name, found.uid)
        plan.writes.append(adopt(CONTROLLER_REVISIONS, orphan.namespace, orphan.name, orphan.uid, owner))
        revisions.append(orphan)
    return sorted(revisions, key=lambda row: (row.number or 0, row.created or "", row.name))


def newest(views: Views, plan: Plan, resource: Resource, found: Set, revisions: list[Revision], label: str) -> Newest:
    """The revision of the current template. It is created if there is none. If the set returned to an old template, its
    revision gets the highest number. label: the label with a revision's hash."""
    template = (found.spec or {}).get("template") or {}
    data = data_of(template)
    collisions = int((found.status or {}).get("collisionCount") or 0)
    number = max((row.number or 0 for row in revisions), default=0) + 1
    equal = [row for row in revisions if row.data == data]
    if equal:
        same = equal[-1]
        if same is not revisions[-1]:
            plan.writes.append(
                Write("patch", CONTROLLER_REVISIONS, same.namespace, same.name, {"revision": number}, uid=same.uid)
            )
        return Newest(same.name, (same.labels or {}).get(label, same.name), collisions)
    while True:
        digest = data_hash(data, collisions)
        name = f"{found.name[:_PREFIX_MAX]}-{digest}"
        if views[Revision].get(found.namespace, name) is None:
            break
        collisions += 1
    metadata: Object = {
        "name": name,
        "labels": {**((template.get("metadata") or {}).get("labels") or {}), label: digest},
        "ownerReferences": [controller_reference(resource, found.name, found.uid)],
    }
    if found.annotations:  # including the change cause, which `kubectl rollout history` shows
        metadata["annotations"] = found.annotations
    body = {
        "apiVersion": CONTROLLER_REVISIONS.api_version,
        "kind": CONTROLLER_REVISIONS.kind,
        "metadata": metadata,
        "data": data,
        "revision": number,
    }
    plan.writes.append(Write("create", CONTROLLER_REVISIONS, found.namespace, body=body))
    return Newest(name, digest, collisions)


def forget(found: Set, revisions: list[Revision], live: Collection[str]) -> list[Write]:
    """Deletes the oldest revisions beyond the set's history limit. live: the names of revisions that pods use; they are
    kept, and do not count."""
    limit = (found.spec or {}).get("revisionHistoryLimit")
    past = [row for row in revisions if row.name not in live]
    if limit is None or not 0 <= limit < len(past):
        return []
    return [
        Write("delete", CONTROLLER_REVISIONS, row.namespace, row.name, uid=row.uid, missing_ok=True)
        for row in past[: len(past) - int(limit)]
    ]
