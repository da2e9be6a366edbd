"""The public versions of `Controller` and its parts, which check their arguments."""

import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from knarr._arguments import wrong_shape
from knarr.client.protocol import Resource
from knarr.controllers.runtime import declare, wakes
from knarr.controllers.runtime.given import empty_views
from knarr.operators.arguments import (
    UsageError,
    check_choice,
    check_integer,
    check_items,
    check_name,
    check_optional,
    check_type,
    with_check,
)
from knarr.operators.schemas import check_resource

#: Maps each Write verb that is not an RBAC verb to the RBAC verbs that it needs.
PERMISSIONS: Final = {"apply": ("create", "patch"), "absent": ("get",)}
_VERBS: Final = ("create", "update", "patch", "delete", "deletecollection", "get", "list", "watch", *PERMISSIONS)
_SPECIAL_VERBS: Final = ("approve", "attest", "bind", "escalate", "impersonate", "proxy", "sign", "use", "*")
_RULE_FIELDS: Final = ("apiGroups", "resources", "resourceNames", "nonResourceURLs", "verbs")
_LABEL_KEY: Final = re.compile(r"(?!metadata\.labels\.)([-a-z0-9.]+/)?[-\w.]+")


def check_function(name: str, function: Callable[..., Any], *parameters: str) -> None:
    try:
        inspect.signature(function, follow_wrapped=False, annotation_format=Format.FORWARDREF).bind(*parameters)
    except TypeError:
        raise wrong_shape(name, f"a function of ({', '.join(parameters)})", function) from None
    except ValueError:  # A compiled function may have no signature.
        return


def check_row(name: str, row: Any, first_field: str = "namespace") -> None:
    if not isinstance(row, type) or not issubclass(row, tuple) or not (fields := getattr(row, "_fields", ())):
        raise wrong_shape(name, "a subclass of Row or NamedTuple", row)
    declare.paths_of(row)
    if fields[0] != first_field:
        raise UsageError(f"{name}: {row.__name__} must begin with the field {first_field}")


def _check_trigger(trigger: Any) -> None:
    name = type(trigger).__name__
    if trigger.fields is not None:
        check_items(f"{name}.fields", trigger.fields, str)
    # Users may not set `only_if`, because an exception in it would make other controllers miss their keys.
    if trigger.only_if is not None:
        raise UsageError(f"{name}.only_if is reserved for knarr's own controllers; return an empty Plan instead")
    for field in ("containing", "with_field"):
        pair = getattr(trigger, field, None)
        if pair is not None:
            if not isinstance(pair, (tuple, list)) or len(pair) != 2:
                raise wrong_shape(f"{name}.{field}", "a pair of a path and a string", pair)
            check_items(f"{name}.{field}", pair, str)
    for field in ("kind", "label", "path"):
        check_type(f"{name}.{field}", getattr(trigger, field, ""), str)
    if hasattr(trigger, "row"):
        check_row(f"{name}.row", trigger.row)
    match trigger:
        case wakes.SelectedBy():
            check_optional(trigger, bool, "plain", "orphans")
        case wakes.NamedByLabel(label=label) if not _LABEL_KEY.fullmatch(label):
            raise UsageError(f"NamedByLabel takes the key of a label, such as 'app', not {label!r}")
        case wakes.ItsController(kind=kind) if not re.fullmatch(r"[-\w]+", kind):
            raise UsageError(f"ItsController takes a kind without its group, such as 'Deployment', not {kind!r}")


def _check_watch(watch: declare.Watch) -> None:
    # The resource's names are checked when the controller is used.
    check_type("Watch.resource", watch.resource, Resource)
    check_row("Watch.row", watch.row)
    if (own := getattr(watch.row, "_resource", None)) not in (None, watch.resource):
        raise UsageError(f"{watch.row.__name__} is a row of {own}, not of {watch.resource}")
    check_items("Watch.wakes", watch.wakes, wakes.Wakes)
    check_items("Watch.indexes", watch.indexes, str)
    check_items("Watch.counts", watch.counts, type)
    check_optional(watch, bool, "labels", "deferred")
    for row in watch.counts:
        check_row("Watch.counts", row, "number")
    for trigger in watch.wakes:
        if isinstance(trigger, wakes.ItsNamespace) and not watch.resource.namespaced:
            raise UsageError(f"ItsNamespace: a {watch.resource.kind} has no namespace")
        if isinstance(trigger, (wakes.SelectedBy, wakes.NamedByLabel)):
            object.__setattr__(watch, "labels", True)  # Otherwise a changed label would wake nothing.


def _check_writes(writes: declare.Writes) -> None:
    check_resource("Writes.resource", writes.resource)
    check_items("Writes.verbs", writes.verbs, str)
    check_items("Writes.fields", writes.fields, str)
    check_optional(writes, str, "subresource")
    for verb in writes.verbs:
        if verb not in _SPECIAL_VERBS:
            check_choice("each of Writes.verbs", verb, _VERBS)
    if writes.subresource in _VERBS:
        raise UsageError(f"Writes.subresource is the verb {writes.subresource!r}; put all verbs into one tuple")


def _check_controller(controller: declare.Controller) -> None:
    check_type("Controller.name", controller.name, str)
    check_type("Controller.account", controller.account, str)
    check_items("Controller.watches", controller.watches, declare.Watch)
    check_items("Controller.writes", controller.writes, declare.Writes)
    check_function("Controller.reconcile", controller.reconcile, "views", "key", "now")
    check_integer("Controller.workers", controller.workers, 1)
    check_optional(controller, bool, "catalog", "ownership")
    check_optional(controller, str, "source")
    check_items("Controller.initial", controller.initial, str)
    check_items("Controller.extra_rules", controller.extra_rules, Mapping)
    for rule in controller.extra_rules:
        for field, values in rule.items():
            check_choice("a field of Controller.extra_rules", field, _RULE_FIELDS)
            check_items(f"Controller.extra_rules.{field}", values, str)
    if controller.ownership and not controller.catalog:
        raise UsageError("Controller.ownership is for garbage collectors, and needs catalog=True")
    _check_references(controller)
    declare.subscribe(controller, empty_views(controller))  # The core checks the syntax of the paths.


def _check_references(controller: declare.Controller) -> None:
    rows = {watch.row for watch in controller.watches}
    kinds = {watch.resource.kind for watch in controller.watches}
    aliases = {
        name: watch.resource.kind
        for watch in controller.watches
        for name in (watch.resource.plural, watch.resource.kind.lower())
    }
    for trigger in (trigger for watch in controller.watches for trigger in watch.wakes):
        match trigger:
            case wakes.Every(row=row) | wakes.SelectedBy(row=row) | wakes.ReferencedBy(row=row) if row not in rows:
                raise UsageError(f"{type(trigger).__name__} names {row.__name__}, which has no Watch")
            case wakes.ItsController(kind=kind) if kind not in kinds and kind.lower() in aliases:
                raise UsageError(f"ItsController: {kind!r} is not a kind; did you mean {aliases[kind.lower()]!r}?")


def check_operator(controllers: Sequence[declare.Controller], watch_namespace: str) -> None:
    """Check the arguments that `run`, `roles` and `add_operator` share."""
    if not controllers:
        raise UsageError("name at least one Controller")
    for controller in controllers:
        check_type("each positional argument", controller, declare.Controller)
        for watch in controller.watches:
            check_resource("Watch.resource", watch.resource)
        if controllers.count(controller) > 1:
            raise UsageError(f"the controller {controller.name} is given twice")
    if watch_namespace != "":
        check_name("watch_namespace", watch_namespace)
        if any(each.catalog for each in controllers):
            raise UsageError("a controller with catalog=True reads all namespaces, so it takes no watch_namespace")


if TYPE_CHECKING:
    Controller = declare.Controller
    Watch = declare.Watch
    Writes = declare.Writes
    Every = wakes.Every
    ItsController = wakes.ItsController
    ItsNamespace = wakes.ItsNamespace
    Itself = wakes.Itself
    NamedByField = wakes.NamedByField
    NamedByLabel = wakes.NamedByLabel
    ReferencedBy = wakes.ReferencedBy
    SelectedBy = wakes.SelectedBy
else:
    Controller = with_check(declare.Controller, _check_controller)
    Watch = with_check(declare.Watch, _check_watch)
    Writes = with_check(declare.Writes, _check_writes)
    Every = with_check(wakes.Every, _check_trigger)
    ItsController = with_check(wakes.ItsController, _check_trigger)
    ItsNamespace = with_check(wakes.ItsNamespace, _check_trigger)
    Itself = with_check(wakes.Itself, _check_trigger)
    NamedByField = with_check(wakes.NamedByField, _check_trigger)
    NamedByLabel = with_check(wakes.NamedByLabel, _check_trigger)
    ReferencedBy = with_check(wakes.ReferencedBy, _check_trigger)
    SelectedBy = with_check(wakes.SelectedBy, _check_trigger)
