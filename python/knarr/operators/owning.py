"""Shorthands for the usual operator: it reconciles one kind, owns objects of others, and writes a status."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from typing import Annotated, Any

from knarr._arguments import check_mapping, wrong_shape
from knarr.client.protocol import Resource
from knarr.controllers.runtime import declare
from knarr.controllers.runtime.cached import core_lens
from knarr.controllers.runtime.declare import ObjectRow, Views
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.operators.arguments import UsageError, check_items, check_type
from knarr.operators.declarations import Controller, ItsController, Itself, Watch, Writes, check_function
from knarr.operators.plans import Plan, Write, check_result
from knarr.operators.schemas import check_resource


class Row(ObjectRow):
    """The base class for rows. A subclass declares which fields of one kind the operator reads.

        class Pod(Row, resource=Resource("", "v1", "pods", "Pod")):
            phase: Annotated[str | None, "status.phase"]

    A row is a named tuple that begins with `namespace`, `name`, `uid` and `revision`. An absent field is None.
    `controller`, `own` and `set_status` need the `resource`.
    """

    def __init_subclass__(cls, resource: Resource | None = None) -> None:
        row: Any = cls
        for field in row._fields:
            if field in vars(cls):
                raise UsageError(f"{cls.__name__}.{field} cannot have a default: an absent field is None")
        if resource is not None:
            check_resource("resource", resource)
            row._resource = resource


class Deletion(ObjectRow):
    since: Annotated[str | None, "metadata.deletionTimestamp"]


def _resource_of(name: str, row: type[Row]) -> Resource:
    resource: Resource | None = getattr(row, "_resource", None)
    if resource is None:
        raise wrong_shape(name, "a class like `class Web(Row, resource=...)`", row)
    return resource


def controller[R: Row](
    row: type[R],
    *,
    owns: Sequence[type[Row]] = (),
    watches: Sequence[Watch] = (),
    writes: Sequence[Writes] = (),
    name: str = "",
    workers: int = 5,
) -> Callable[[Callable[[R, Views], Plan | Awaitable[Plan]]], Controller]:
    """A decorator that turns `function(row, views) -> Plan`, which may be `async`, into a `Controller`.

    The function runs for each object of `row` that is not being deleted: at the start, when a field of its row
    changes, and when an object that it owns changes in any way. It may write the object's status, and apply the kinds
    in `owns`. `watches` and `writes` declare more. `name` names the controller and its ServiceAccount; the default is
    the function's name, with `-` for `_`.
    """
    resource = _resource_of("row", row)
    check_items("owns", owns, type)
    check_items("watches", watches, declare.Watch)
    check_items("writes", writes, declare.Writes)
    owned = {_resource_of("each item of owns", each): each for each in owns}
    wakes_owner = (ItsController(resource.kind, fields=("*",)),)
    all_watches = [Watch(resource, row, (Itself(),)), Watch(resource, Deletion), *watches]
    all_watches += [Watch(kind, each, wakes_owner) for kind, each in owned.items()]
    all_writes = [Writes(resource, ("patch",), "status"), *(Writes(kind, ("apply",)) for kind in owned), *writes]
    if owned:  # Some servers require `update` on `finalizers` to set blockOwnerDeletion in an owner reference.
        all_writes.append(Writes(resource, ("update",), "finalizers"))

    def decorate(function: Callable[[R, Views], Plan | Awaitable[Plan]]) -> Controller:
        check_function("the decorated function", function, "row", "views")

        def reconcile(views: Views, key: str, now: datetime) -> Plan | Awaitable[Plan]:
            owner = views[row].get(*split(key))
            deletion = views[Deletion].get(*split(key))
            if owner is None or deletion is None or deletion.since:
                return Plan()
            return check_result(function(owner, views), lambda plan: _refuse_takeover(plan, owner, owned, views))

        chosen = name or function.__name__.strip("_").replace("_", "-").lower()
        return Controller(chosen, chosen, tuple(all_watches), tuple(all_writes), reconcile, workers)

    return decorate


def _refuse_takeover(plan: Plan, owner: Row, owned: Mapping[Resource, type[Row]], views: Views) -> None:
    """Refuse to apply an object that the owner does not control.

    Otherwise anyone who may create an owner could overwrite someone else's object, and then delete that object by
    deleting the owner.
    """
    controlled = {each.uid for row in owned.values() for each in core_lens(views, row).controlled_by(owner.uid)}
    for write in plan.writes:
        if write.is_apply and write.resource in owned and (write.body.get("metadata") or {}).get("ownerReferences"):
            existing = views[owned[write.resource]].get(write.namespace, write.name)
            if existing is not None and existing.uid not in controlled:
                raise RuntimeError(f"the {write.resource.kind} {write.name} exists, and does not belong to this object")


def own(
    owner: Row, kind: type[Row] | Resource, body: Mapping[str, Any], *, name: str = "", namespace: str = ""
) -> Write:
    """A server-side apply of an object that `owner` controls, and that is deleted with it.

    `body` has the fields that the operator sets, such as `{"spec": ...}`. The object's name and namespace default to
    those in the body, and then to the owner's.
    """
    check_type("owner", owner, Row)
    check_mapping("body", body)
    owner_resource = _resource_of("the owner's class", type(owner))
    resource = kind if isinstance(kind, Resource) else _resource_of("kind", kind)
    metadata = dict(body.get("metadata") or {})
    namespace = (namespace or metadata.get("namespace") or owner.namespace) if resource.namespaced else ""
    if owner_resource.namespaced and namespace != owner.namespace:
        raise UsageError(f"a {owner_resource.kind} can only own objects in its own namespace")
    reference = controller_reference(owner_resource, owner.name, owner.uid)
    metadata["ownerReferences"] = [*metadata.get("ownerReferences", ()), reference]
    return Write(
        "apply", resource, namespace, name or metadata.get("name") or owner.name, {**body, "metadata": metadata}
    )


def set_status(row: Row, /, **fields: Any) -> Write:
    """A merge patch of an object's status: `set_status(web, ready=2)`. None removes a field.

    The write is in group 1, so it is sent only after the plan's other writes have succeeded.
    """
    check_type("row", row, Row)
    resource = _resource_of("the row's class", type(row))
    return Write("patch", resource, row.namespace, row.name, {"status": fields}, "status", uid=row.uid, group=1)
