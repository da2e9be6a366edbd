"""`Kind`: the declaration of a kind, and its JSON document."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any, Literal

from knarr._released import earlier_order
from knarr.declare.columns import AGE, NAME, Column
from knarr.declare.json import Node, Nodes
from knarr.declare.plugins import Plugin

#: The default propagation policy for deleting an owner.
Dependents = Literal["delete", "orphan", "none"]

_NO_SETTINGS: Mapping[str, Any] = MappingProxyType({})

ALL_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")


@dataclass(frozen=True)
class TypeRules:
    """The rules and defaults of a type, for every kind that contains it.

    name: the name that `apply` uses for the rules (`PodSpec`).
    type: the type's full name in the table, required if there are defaults.
    uses: the TypeRules that its rules apply, or that belong to types below it.
    """

    name: str
    type: str = ""
    defaults: Nodes = ()
    rules: Nodes = ()
    uses: tuple[TypeRules, ...] = ()

    def walk(self) -> Iterator[TypeRules]:
        """This one and all that it uses, each once."""
        seen: dict[str, TypeRules] = {}

        def visit(one: TypeRules) -> None:
            known = seen.get(one.name)
            if known is one:
                return
            if known is not None:
                raise ValueError(f"two TypeRules are called {one.name}")
            seen[one.name] = one
            for other in one.uses:
                visit(other)

        visit(self)
        yield from seen.values()


@dataclass(frozen=True)
class Scale:
    """The paths of the scale subresource's numbers and selector. labels: the selector is a map of labels, not a
    LabelSelector.
    """

    spec_replicas: str = "spec.replicas"
    status_replicas: str = "status.replicas"
    selector: str = "spec.selector"
    labels: bool = False


@earlier_order(4, "cold", "scale", when=lambda value: isinstance(value, bool))
@dataclass(frozen=True)
class Subresource:
    """A subresource.
    verbs: without any, a built-in kind's subresource has those of Kubernetes, and its body.
    body: group, version and kind of the body where that is not the parent's.
    changes: the fields that an update through it may change, besides metadata (empty: all but the status; the status
    subresource: that).
    prepare: steps before those rules.
    cold: a Python route answers."""

    name: str
    verbs: tuple[str, ...] = ()
    body: tuple[str, str, str] | None = None
    update: Nodes = ()
    changes: tuple[str, ...] = ()
    prepare: Nodes = ()
    cold: bool = False
    scale: Scale | None = None

    def document(self) -> dict[str, Any]:
        out: dict[str, Any] = {
            "name": self.name,
            "verbs": list(self.verbs),
            "update": list(self.update),
            "changes": list(self.changes),
            "prepare": list(self.prepare),
            "cold": self.cold,
        }
        if self.body:
            out |= dict(zip(("group", "version", "kind"), self.body, strict=True))
        if self.scale:
            out["scale"] = {
                "specReplicas": self.scale.spec_replicas,
                "statusReplicas": self.scale.status_replicas,
                "selector": self.scale.selector,
                "labels": self.scale.labels,
            }
        return out


def status(*update: Node) -> Subresource:
    """The status subresource, with the rules of its update."""
    return Subresource("status", ("get", "patch", "update"), update=update)


@dataclass(frozen=True)
class Selectable:
    """A field for field selectors. paths: where its value is (its own name if empty); the first one that is set
    counts. hidden: only other versions of the kind can be selected by it."""

    field: str
    paths: tuple[str, ...] = ()
    default: str = ""
    hidden: bool = False

    def document(self) -> dict[str, Any]:
        return {"field": self.field, "paths": list(self.paths), "default": self.default, "hidden": self.hidden}


@dataclass(frozen=True)
class Storage:
    """A kind that is another form of a stored kind. fields: (name here, name there) of top-level fields with different
    names. conversion: a native function (rust/knarr-kinds) for all other differences.
    """

    group: str
    version: str
    plural: str
    kind: str
    fields: tuple[tuple[str, str], ...] = ()
    conversion: str = ""


@dataclass(frozen=True)
class Custom:
    """The schema of one version of a custom kind (`openAPIV3Schema`). All versions are added together.
    stored: objects are stored in this version.
    served: clients may use it.
    defined_by: group, plural and name of the object that defines the kind; once that is being deleted, no more objects
    are created.
    webhook: converts between the versions (`spec.conversion.webhook`)."""

    schema: Mapping[str, Any]
    stored: bool = True
    served: bool = True
    defined_by: tuple[str, str, str] | None = None
    webhook: Mapping[str, Any] | None = None


def _substitute_kind(value: Any, kind: str) -> Any:
    """The same JSON, with `{kind}` in its texts replaced by the kind's name."""
    if isinstance(value, str):
        return value.replace("{kind}", kind)
    if isinstance(value, (list, tuple)):
        return [_substitute_kind(inner, kind) for inner in value]
    if isinstance(value, (dict, Mapping)):  # the check for a dict is much faster
        return {key: _substitute_kind(inner, kind) for key, inner in value.items()}
    return value


@earlier_order(
    24, "allocations", "storage", "create_on_update", "unconditional_update", "graceful", "dependents", "virtual",
    "hooks", when=lambda value: not isinstance(value, str),
)  # fmt: skip
@dataclass(frozen=True)
class Kind:
    """A complete kind. Most fit on one screen; docs/kinds.md explains each field. For a kind of Kubernetes, only the
    group, version and name are needed: the rest of its identity, from `plural` to `singular`, is in the generated
    tables.

    The order, as in every file: identity, schema, defaults and types, rules on create, rules on update, status and
    subresources, selectable fields, columns, hooks. `types` are the TypeRules that occur below it. Hooks are Python
    callables by step (`validateCreate` ...). Only kinds with a hook ever take the GIL.

    behavior: special code for writes and deletions of the objects, by its name in rust/knarr-kinds.
    lifetime_seconds: the objects are deleted this long after their last change; 0: never.
    returns_deleted: a delete returns the object (Kubernetes' ReturnDeletedObject).
    protobuf: clients may use it for the objects.
    creates: a create is forwarded to another kind's subresource (group, plural, subresource), and nothing is stored.
    renewed: the path of a time that clients renew again and again; except for the rule about its format, no rule may
    depend on it.
    custom: the kind has a schema instead of a type.
    deprecation: the warning for clients that use this version.

    graceful and allocations are short for the behaviors `pod` (deletion with a grace period) and `service` (cluster IPs
    and node ports are allocated). A kind has one behavior, so it cannot have both.
    """

    group: str
    version: str
    kind: str
    plural: str = ""
    type: str = ""
    namespaced: bool = True
    short: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    verbs: tuple[str, ...] = ALL_VERBS
    singular: str = ""
    description: str = ""
    types: tuple[TypeRules, ...] = ()
    defaults: Nodes = ()
    create: Nodes = ()
    update: Nodes = ()
    warnings: Nodes = ()
    has_status: bool = False
    generation: tuple[str, ...] = ()
    prepare_create: Nodes = ()
    prepare_update: Nodes = ()
    prepare_status: Nodes = ()
    subresources: tuple[Subresource, ...] = ()
    selectable: tuple[Selectable, ...] = ()
    columns: tuple[Column, ...] = (NAME, AGE)
    behavior: str = ""
    lifetime_seconds: int = 0
    returns_deleted: bool = False
    protobuf: bool = True
    creates: tuple[str, str, str] | None = None
    storage: Storage | None = None
    create_on_update: bool = False
    unconditional_update: bool = True
    renewed: str = ""
    dependents: Dependents = "delete"
    delete_warning: str = ""
    virtual: bool = False
    custom: Custom | None = None
    deprecation: str = ""
    list_kind: str = ""
    hooks: Mapping[str, Callable[..., Any]] = field(default_factory=dict)
    allocations: tuple[tuple[str, str], ...] = ()
    graceful: bool = False

    def _behavior(self) -> str:
        """Raises ValueError if the fields name more than one."""
        names = {self.behavior, "pod" if self.graceful else "", "service" if self.allocations else ""} - {""}
        if len(names) > 1:
            raise ValueError(f"{self.kind} can have one behavior, not {' and '.join(sorted(names))}")
        return names.pop() if names else ""

    def type_rules(self) -> Iterable[TypeRules]:
        """Every TypeRules below this kind, each once.

        Raises ValueError if two different ones have the same name.
        """
        return TypeRules("", uses=self.types).walk()

    def document(self, plugins: Sequence[Plugin] = (), settings: Mapping[str, Any] = _NO_SETTINGS) -> dict[str, Any]:
        """The document that the core compiles. plugins: the known admission plugins; those for this kind are used, in
        order. settings: the cluster's, for behaviors that need some (`serviceCidr`, `podRanges`).
        """
        rules = {one.name: list(one.rules) for one in self.type_rules() if one.rules}
        defaults: dict[str, list[Node]] = {}
        if self.defaults:
            defaults[self.type] = list(self.defaults)
        for one in self.type_rules():
            if one.defaults:
                defaults.setdefault(one.type, []).extend(one.defaults)
        metadata = [Selectable("metadata.name")]
        if self.namespaced:
            metadata.append(Selectable("metadata.namespace"))
        chosen = sorted(
            (p for p in plugins if p.applies(self.group, self.plural, self.namespaced)), key=lambda p: p.order
        )
        out: dict[str, Any] = {
            "group": self.group,
            "version": self.version,
            "kind": self.kind,
            "plural": self.plural,
            "singular": self.singular or self.kind.lower(),
            "short": list(self.short),
            "categories": list(self.categories),
            "namespaced": self.namespaced,
            "verbs": list(self.verbs),
            "type": self.type,
            "subresources": [one.document() for one in self.subresources],
            "defaults": defaults,
            "rules": rules,
            "create": list(self.create),
            "update": list(self.update),
            "warnings": list(self.warnings),
            "prepare": {
                "status": self.has_status,
                "generation": list(self.generation),
                "create": list(self.prepare_create),
                "update": list(self.prepare_update),
                "statusUpdate": list(self.prepare_status),
            },
            "selectable": [one.document() for one in (*metadata, *self.selectable)],
            "columns": [one.document() for one in self.columns],
            "admission": [] if self.virtual else [one.document() for one in chosen],
            "hooks": sorted(self.hooks),
            "createOnUpdate": self.create_on_update,
            "unconditionalUpdate": self.unconditional_update,
            "renewed": self.renewed,
            "lifetimeSeconds": self.lifetime_seconds,
            "returnsDeleted": self.returns_deleted,
            "protobuf": self.protobuf,
            "dependents": self.dependents,
            "deleteWarning": self.delete_warning,
            "virtualKind": self.virtual,
            "description": self.description,
        }
        if behavior := self._behavior():
            out["behavior"] = {"name": behavior, "settings": dict(settings)}
        if self.creates:
            out["creates"] = dict(zip(("group", "plural", "subresource"), self.creates, strict=True))
        if self.storage:
            out["storage"] = {
                "group": self.storage.group,
                "version": self.storage.version,
                "plural": self.storage.plural,
                "kind": self.storage.kind,
                "fields": [list(pair) for pair in self.storage.fields],
                "conversion": self.storage.conversion,
            }
        if self.list_kind:
            out["listKind"] = self.list_kind
        if self.deprecation:
            out["deprecation"] = self.deprecation
        named: dict[str, Any] = _substitute_kind(out, self.kind)
        if self.custom:
            own = self.custom
            named["custom"] = {"schema": own.schema, "stored": own.stored, "served": own.served}
            if own.webhook:
                named["custom"]["webhook"] = own.webhook
            if own.defined_by:
                named["definedBy"] = dict(zip(("group", "plural", "name"), own.defined_by, strict=True))
        return named

    def encode(self, plugins: Sequence[Plugin] = (), settings: Mapping[str, Any] = _NO_SETTINGS) -> bytes:
        """`document` encoded as the bytes for `Machinery.add_kinds`."""
        return json.dumps(self.document(plugins, settings), separators=(",", ":"), sort_keys=True).encode()
