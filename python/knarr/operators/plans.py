"""The public versions of `Plan` and its parts, which check their arguments."""

import math
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, get_args

from knarr._arguments import check_mapping, wrong_shape
from knarr.client.http import PATCH_TYPES
from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime import plan as base
from knarr.operators.arguments import UsageError, check_choice, check_items, check_optional, check_type, with_check
from knarr.operators.schemas import check_resource


def reference(resource: Resource, namespace: str, name: str, uid: str) -> Object:
    """The object that an Event is about: `Event(reference(PODS, pod.namespace, pod.name, pod.uid), ...)`."""
    check_resource("resource", resource)
    for argument, value in (("namespace", namespace or ""), ("name", name), ("uid", uid)):
        check_type(argument, value, str)
    if not name or (resource.namespaced and not namespace):
        raise UsageError(f"a reference to a {resource.kind} needs its {'namespace' if name else 'name'}")
    return base.reference(resource, namespace, name, uid)


def _check_event(event: base.Event) -> None:
    regarding: object = event.regarding
    if not isinstance(regarding, Mapping) or not regarding.get("name"):
        raise wrong_shape("Event.regarding", "the result of reference()", regarding)
    check_type("Event.reason", event.reason, str)
    check_type("Event.message", event.message, str)
    check_choice("Event.type", event.type, ("Normal", "Warning"))
    if " " in event.reason and event.message.isalpha() and event.message[0].isupper():
        raise UsageError(f"Event takes the reason ({event.message!r}) before the message")


def _check_write(write: base.Write) -> None:
    check_choice("Write.verb", write.verb, get_args(base.Verb))
    check_resource("Write.resource", write.resource)
    check_choice("Write.patch_type", write.patch_type, PATCH_TYPES)
    check_optional(write, str, "namespace", "name", "subresource", "uid")
    check_optional(write, int, "grace_period", "group")
    check_optional(write, bool, "missing_ok", "exists_ok")
    check_optional(write, base.Event, "on_success", "on_failure")
    if write.revision and not str(write.revision).isdigit():
        raise wrong_shape("Write.revision", "a row's revision", write.revision)
    if write.propagation:
        check_choice("Write.propagation", write.propagation, ("Background", "Foreground", "Orphan"))
    where = f"Write({write.verb!r}) of a {write.resource.kind}"
    _check_target(write, where)
    if write.verb in ("create", "update", "patch", "apply"):
        _check_body(write, where)
        return
    ignored = ["body", "subresource"]
    if write.verb == "deletecollection":
        ignored += ["name", "uid", "revision", "grace_period"]
        if write.propagation != "Background":
            ignored.append("propagation")
    for field in ignored:
        if getattr(write, field):
            raise UsageError(f"{where} takes no {field}")
    if write.verb == "absent" and not write.uid:
        raise UsageError(f"{where} needs a uid")


def _check_target(write: base.Write, where: str) -> None:
    if "/" in f"{write.namespace}{write.name}":
        raise UsageError(f"{where} takes a namespace and a name, not a key: {write.namespace!r}, {write.name!r}")
    if write.resource.namespaced and not write.namespace:
        raise UsageError(f"{where} needs a namespace")
    # A DELETE without a name would delete the whole collection.
    if not write.name and (write.subresource or write.verb not in ("create", "deletecollection")):
        raise UsageError(f"{where} needs a name, which comes after the namespace")
    if write.verb == "deletecollection" and write.namespace and not write.resource.namespaced:
        raise UsageError(f"{where} would delete all of them, because they have no namespace")
    if write.subresource in PATCH_TYPES:
        raise UsageError(f"{where}: {write.subresource!r} is a patch_type, not a subresource")


def _check_body(write: base.Write, where: str) -> None:
    body = write.body
    if isinstance(body, bytes) and not write.is_apply:
        return
    if write.verb == "patch" and write.patch_type == "json":
        check_items(f"{where}: a JSON patch", body, Mapping)
        return
    if write.verb == "patch" and isinstance(body, list):
        raise UsageError(f"{where}: a list of operations needs patch_type='json'")
    check_mapping(f"{where}: the body", body)
    metadata = body.get("metadata") or {}
    check_mapping(f"{where}: metadata", metadata)
    for field in ("name", "namespace") if write.resource.namespaced else ("name",):
        if (given := getattr(write, field)) and (metadata.get(field) or given) != given:
            raise UsageError(f"{where} has the {field} {given!r}, but its body has {metadata[field]!r}")
    if write.subresource:
        return
    for field, expected in (("kind", write.resource.kind), ("apiVersion", write.resource.api_version)):
        if (body.get(field) or expected) != expected:
            raise UsageError(f"{where} needs the {field} {expected!r}, but its body has {body[field]!r}")
    if write.verb != "patch" and not write.is_apply and write.name and not metadata.keys() & {"name", "generateName"}:
        object.__setattr__(write, "body", {**body, "metadata": {**metadata, "name": write.name}})


def _check_plan(plan: base.Plan) -> None:
    check_items("Plan.writes", plan.writes, base.Write)
    check_items("Plan.events", plan.events, base.Event)
    check_items("Plan.report", plan.report, str)
    delay: object = plan.requeue_after
    if delay is not None and (isinstance(delay, bool) or not isinstance(delay, (int, float)) or math.isnan(delay)):
        raise wrong_shape("Plan.requeue_after", "a number of seconds", delay)
    for field in ("failed", "executed"):
        if (function := getattr(plan, field)) is not None and not callable(function):
            raise wrong_shape(f"Plan.{field}", "a function", function)


def check_result(result: object, check: Callable[[base.Plan], None]) -> base.Plan | Awaitable[base.Plan]:
    """Check the plan that a reconcile returns, directly or through an awaitable.

    The constructor's check is not enough, because the reconcile may have modified the plan after creating it.
    """

    def checked(plan: object) -> base.Plan:
        if not isinstance(plan, base.Plan):
            raise UsageError(f"reconcile must return a Plan, not {type(plan).__name__}")
        _check_plan(plan)
        check(plan)
        return plan

    async def awaited(pending: Awaitable[object]) -> base.Plan:
        return checked(await pending)

    return awaited(result) if isinstance(result, Awaitable) else checked(result)


if TYPE_CHECKING:
    Event = base.Event
    Plan = base.Plan
    Write = base.Write
else:
    Event = with_check(base.Event, _check_event)
    Plan = with_check(base.Plan, _check_plan)
    Write = with_check(base.Write, _check_write)
