"""The garbage collector. It deletes objects whose owners are all gone, deletes dependents before owners in the
foreground mode, and removes owner references from orphans.

There is no separate graph. The views of all resources' metadata are indexed by owner uid, and an owner reference
says where its owner must be. For each object, these cases are checked in order:

    it is being deleted,                    remove the reference from its dependents, then its finalizer
      with finalizer `orphan`
    it is being deleted,                    delete its dependents; when none blocks any more, remove the finalizer
      with finalizer `foregroundDeletion`   (owners in a circle stop blocking each other)
    it has owners                           one exists: keep it (and remove references to missing ones);
                                            one is itself being deleted in the foreground: delete it (in the
                                            foreground if it has dependents); all are gone: delete it

A cluster-scoped object that names a namespaced owner is left alone: the reference does not say where to look.

Keys are uids. For the uid of a deleted object, its dependents are checked. Nearly every change in a cluster affects a
pod whose owner exists, and needs no work. So an object is checked in only three cases: its owner is missing or deleted;
it is being deleted and has one of the finalizers above; or it is gone and has dependents
(rust/knarr-view/src/ownership.rs). Source: kubernetes `pkg/controller/garbagecollector/garbagecollector.go`.
"""

from datetime import datetime
from typing import Any, Final, NamedTuple

from knarr.client.protocol import Resource
from knarr.controllers._plans import delete_object, patch_object, reference_to
from knarr.controllers.runtime.declare import Controller, Lens, Meta, Views
from knarr.controllers.runtime.plan import Event, Plan, Write, reference

_FOREGROUND: Final = "foregroundDeletion"
_ORPHAN: Final = "orphan"
_RECHECK_SECONDS: Final = 30.0  # seconds until an owner of an unserved kind is looked up again


class GraphNode(NamedTuple):
    resource: Resource
    row: Meta


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Collect the garbage of one existing or deleted object. The key is its uid."""
    plan = Plan()
    node = _find_by_uid(views, key)
    if node is None:
        for dependent in _dependents(views, key):
            _delete_if_owners_gone(views, plan, dependent, gone=key)
    elif node.row.deleted is None:
        _delete_if_owners_gone(views, plan, node)
    elif _ORPHAN in (node.row.finalizers or []):
        _orphan_dependents(views, plan, node)
    elif _FOREGROUND in (node.row.finalizers or []):
        _delete_in_foreground(views, plan, node)
    return plan


def _find_by_uid(views: Views, uid: str) -> GraphNode | None:
    for resource, lens in views.catalog.entries.items():
        row = lens.of_uid(uid)
        if row is not None:
            return GraphNode(resource, row)
    return None


def _dependents(views: Views, uid: str) -> list[GraphNode]:
    return [GraphNode(resource, row) for resource, lens in views.catalog.entries.items() for row in lens.owned_by(uid)]


def _valid_dependents(views: Views, owner: Meta) -> list[GraphNode]:
    """The dependents within the owner's scope. An object in another namespace must not block its deletion."""
    return [each for each in _dependents(views, owner.uid) if owner.namespace in ("", each.row.namespace)]


def _delete_if_owners_gone(views: Views, plan: Plan, node: GraphNode, gone: str = "") -> None:
    """Delete the object if all its owners are gone. gone: the uid of an owner whose deletion was seen. Any other owner
    that is missing from the views may just be new, so the server is asked before anything is deleted."""
    row = node.row
    if row.deleted is not None:
        return
    existing: list[dict[str, Any]] = []
    dangling: list[dict[str, Any]] = []
    waiting: list[dict[str, Any]] = []
    checks: list[Write] = []
    for owner in row.owners or []:
        where = views.catalog.of_kind(owner.get("apiVersion", ""), owner.get("kind", ""))
        if where is None and owner.get("uid") == gone:
            # A CRD is deleted right after its objects, so the owner's kind may be gone already. The kind's last view
            # shows whether the owner was deleted.
            where = views.catalog.former.get((owner.get("apiVersion", "").rpartition("/")[0], owner.get("kind", "")))
        if where is None:
            plan.requeue_after = _RECHECK_SECONDS
            if not views.catalog.complete:
                return
            # Keep the object, because its owner cannot be checked while the owner's kind is not served.
            plan.report.append(f"owner kind {owner.get('kind')} is not served")
            existing.append(owner)
            continue
        if where[0].namespaced and not row.namespace:
            plan.events.append(_invalid_namespace_event(node, owner))
            return
        live = _find_owner(where, row, owner)
        if live is None:
            dangling.append(owner)
            if owner.get("uid") != gone:
                namespace = row.namespace if where[0].namespaced else ""
                name, uid = owner.get("name", ""), owner.get("uid", "")
                checks.append(Write("absent", where[0], namespace, name, uid=uid, missing_ok=True))
        elif live.deleted is not None and _FOREGROUND in (live.finalizers or []):
            waiting.append(owner)
        else:
            existing.append(owner)
    # The checks are in group 0, and a write in group 1 waits for all of them. A write that needs no check goes into
    # group 0, so that the failing checks of other dependents cannot block it.
    group = 1 if checks else 0
    if existing:
        dropped = {owner["uid"] for owner in (*dangling, *waiting)}
        if dropped:
            plan.writes += [*checks, _remove_owners(node, dropped, group)]
        return
    if waiting and _has_blocking_dependents(views, row):
        # The object's own dependents block it, so it is deleted in the foreground, after them.
        plan.writes += [*checks, _delete(node, "Foreground", group)]
        return
    if waiting or dangling:
        if _ORPHAN in (row.finalizers or []):
            policy = "Orphan"
        elif _FOREGROUND in (row.finalizers or []):
            policy = "Foreground"
        else:
            policy = "Background"
        plan.writes += [*checks, _delete(node, policy, group)]


def _invalid_namespace_event(node: GraphNode, owner: dict[str, Any]) -> Event:
    regarding = reference(node.resource, "", node.row.name, node.row.uid)
    text = f"a cluster-scoped object cannot be owned by {owner.get('kind')} {owner.get('name')}, which is namespaced"
    return Event(regarding, "OwnerRefInvalidNamespace", text, "Warning")


def _find_owner(where: tuple[Resource, Lens[Meta]], row: Meta, owner: dict[str, Any]) -> Meta | None:
    """The owner, if it exists where the reference says: in the dependent's namespace, or cluster-scoped. An object in
    another namespace does not count, whatever its uid, because a reference cannot name one."""
    resource, lens = where
    live = lens.get(row.namespace if resource.namespaced else "", owner.get("name", ""))
    return live if live is not None and live.uid == owner.get("uid") else None


def _has_blocking_dependents(views: Views, row: Meta) -> bool:
    return any(_blocks_owner_deletion(dependent.row, row.uid) for dependent in _valid_dependents(views, row))


def _blocks_owner_deletion(dependent: Meta, uid: str) -> bool:
    return any(owner.get("uid") == uid and owner.get("blockOwnerDeletion") for owner in dependent.owners or [])


def _delete_in_foreground(views: Views, plan: Plan, node: GraphNode) -> None:
    """Delete the dependents; if none of them blocks, remove the finalizer."""
    dependents = _valid_dependents(views, node.row)
    blocking = [dependent for dependent in dependents if _blocks_owner_deletion(dependent.row, node.row.uid)]
    for dependent in dependents:
        _delete_if_owners_gone(views, plan, dependent)
    if not blocking:
        plan.writes.append(_remove_finalizer(node, _FOREGROUND))
    elif _in_cycle(views, node.row.uid):
        # Break the ownership cycle: this object stops blocking its owners, so that they can be deleted.
        plan.writes.append(_unblock_owners(node))
    else:
        plan.report.append(f"{len(blocking)} dependents block")


def _in_cycle(views: Views, uid: str) -> bool:
    """Whether the object is part of a cycle of foreground deletions that block each other."""
    seen, pending = {uid}, [uid]
    while pending:
        owner = pending.pop()
        for _, row in _dependents(views, owner):
            if not _blocks_owner_deletion(row, owner):
                continue
            if row.uid == uid:
                return True
            if row.uid not in seen and row.deleted is not None and _FOREGROUND in (row.finalizers or []):
                seen.add(row.uid)
                pending.append(row.uid)
    return False


def _orphan_dependents(views: Views, plan: Plan, node: GraphNode) -> None:
    for dependent in _valid_dependents(views, node.row):
        plan.writes.append(_remove_owners(dependent, {node.row.uid}, 1))
    if not views.catalog.unlisted:
        plan.writes.append(_remove_finalizer(node, _ORPHAN))
    else:
        # Some kinds could not be listed, so keep the finalizer. Otherwise a dependent of such a kind would keep its
        # owner reference, and be deleted later.
        text = f"dependents cannot be orphaned while some kinds are unavailable: {'; '.join(views.catalog.unlisted)}"
        regarding = reference_to(node.resource, node.row)
        plan.events.append(Event(regarding, "OrphaningDelayed", text, "Warning"))
        plan.requeue_after = _RECHECK_SECONDS


def _remove_owners(node: GraphNode, uids: set[str], group: int) -> Write:
    kept = [owner for owner in node.row.owners or [] if owner.get("uid") not in uids]
    return _patch_metadata(node, group, ownerReferences=kept or None)


def _unblock_owners(node: GraphNode) -> Write:
    """Keep the owner references, but do not let owners wait for this object."""
    owners = [owner | {"blockOwnerDeletion": False} for owner in node.row.owners or []]
    return _patch_metadata(node, group=1, ownerReferences=owners)


def _remove_finalizer(node: GraphNode, finalizer: str) -> Write:
    return _patch_metadata(node, group=2, finalizers=[name for name in node.row.finalizers or [] if name != finalizer])


def _patch_metadata(node: GraphNode, group: int, **fields: object) -> Write:
    """Build a merge patch of the metadata. The write requires this revision, because the patch replaces whole lists."""
    resource, row = node
    return patch_object(resource, row, {"metadata": fields}, revision=row.revision, missing_ok=True, group=group)


def _delete(node: GraphNode, policy: str, group: int) -> Write:
    """A deletion that is conditional on the revision, so that a change of owners leads to a new decision."""
    resource, row = node
    return delete_object(resource, row, revision=row.revision, propagation=policy, group=group)


CONTROLLER = Controller(
    name="garbage-collector",
    account="generic-garbage-collector",
    watches=(),
    writes=(),
    reconcile=reconcile,
    workers=20,
    catalog=True,
    ownership=True,
    extra_rules=(
        {"apiGroups": ["*"], "resources": ["*"], "verbs": ["delete", "get", "list", "patch", "update", "watch"]},
    ),
)
