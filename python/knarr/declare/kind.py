"""`Kind`: the declaration of a kind, and its JSON document."""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Literal

from knarr.declare.columns import AGE, NAME, Column
from knarr.declare.json import Node, Nodes
from knarr.declare.plugins import Plugin

#: The default propagation policy for deleting an owner.
Dependents = Literal["delete", "orphan", "none"]

_NO_SETTINGS: Mapping[str, Any] = frozendict()

ALL_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")


@dataclass(frozen=True)
class TypeRules:
    """The rules and defaults of a type, for every kind that contains it."""

    name: str  # the name that `apply` uses, such as `PodSpec`
    type: str = ""  # the type's full name in the table; required if there are defaults
    defaults: Nodes = ()
    rules: Nodes = ()
    uses: tuple[TypeRules, ...] = ()  # the TypeRules that `apply` refers to, and the TypeRules of nested types

    def walk(self) -> Iterator[TypeRules]:
        """Yield these rules and all rules that they use, directly or indirectly, without duplicates."""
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
    """The paths of the replica counts and the selector, for the scale subresource."""

    spec_replicas: str = "spec.replicas"
    status_replicas: str = "status.replicas"
    selector: str = "spec.selector"
    labels: bool = False  # whether the selector is a label map instead of a LabelSelector


@dataclass(frozen=True)
class Subresource:
    """A subresource.

    An empty `changes` selects the default: the `status` subresource may change the status, and any other subresource
    may change everything except the status.
    """

    name: str
    verbs: tuple[str, ...] = ()  # if empty, `verbs` and `body` of a built-in kind come from Kubernetes' table
    body: tuple[str, str, str] | None = None  # the request's group, version and kind, if not the parent's
    update: Nodes = ()
    changes: tuple[str, ...] = ()  # the fields that an update may change, besides metadata
    prepare: Nodes = ()  # steps that run before the `update` rules
    cold: bool = False  # whether a Python route, rather than the core, serves the subresource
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
    """A field that field selectors can use."""

    field: str
    paths: tuple[str, ...] = ()  # the value comes from the first path that is set; by default from `field`
    default: str = ""
    hidden: bool = False  # selectable only in other versions of the kind

    def document(self) -> dict[str, Any]:
        return {"field": self.field, "paths": list(self.paths), "default": self.default, "hidden": self.hidden}


@dataclass(frozen=True)
class Storage:
    """Declares that a kind is stored as another kind."""

    group: str
    version: str
    plural: str
    kind: str
    fields: tuple[tuple[str, str], ...] = ()  # renamed top-level fields, as (served name, stored name)
    conversion: str = ""  # a function in rust/knarr-kinds that converts all other differences


@dataclass(frozen=True)
class Custom:
    """One version of a custom kind. All versions of a kind are added at the same time.

    Once the CRD that defines the kind is being deleted, no more objects can be created.
    """

    schema: Mapping[str, Any]  # `openAPIV3Schema`
    stored: bool = True  # whether objects are stored in this version
    served: bool = True  # whether clients may use this version
    defined_by: tuple[str, str, str] | None = None  # the group, plural and name of the CRD that defines this kind
    webhook: Mapping[str, Any] | None = None  # `spec.conversion.webhook`


def _encode_mapping(value: object) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        raise TypeError(f"a declaration cannot contain {type(value).__name__} {value!r}")
    return dict(value)


_encode_json = json.JSONEncoder(separators=(",", ":"), sort_keys=True, default=_encode_mapping).encode


@dataclass(frozen=True)
class Kind:
    """The declaration of a kind. docs/maintainers/kinds.md explains each field.

    A built-in Kubernetes kind needs only its group, version and name, because the generated tables supply the fields
    `plural` through `singular`. A declaration lists its fields in the order below.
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
    types: tuple[TypeRules, ...] = ()  # the rules of the types that the kind contains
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
    behavior: str = ""  # code in rust/knarr-kinds for writes and deletions; a kind has at most one behavior
    lifetime_seconds: int = 0  # objects are deleted this long after their last change; 0 means never
    returns_deleted: bool = False  # whether a delete returns the object (Kubernetes' ReturnDeletedObject)
    protobuf: bool = True  # whether clients may use protobuf
    creates: tuple[str, str, str] | None = None  # the (group, plural, subresource) that create requests are sent on to
    storage: Storage | None = None
    create_on_update: bool = False
    unconditional_update: bool = True
    renewed: str = ""  # the path of a heartbeat timestamp; rules may check only its format
    dependents: Dependents = "delete"
    delete_warning: str = ""
    virtual: bool = False
    custom: Custom | None = None  # the schema of a custom kind, which has no `type`
    deprecation: str = ""  # the warning for clients that use this version
    list_kind: str = ""
    hooks: Mapping[str, Callable[..., Any]] = field(default_factory=dict)  # by step; only hooks take the GIL
    feature_level: int = 0  # the kind is not served until all masters have this feature level
    confidential: bool = False  # whether errors must not quote the objects

    def type_rules(self) -> Iterable[TypeRules]:
        """All TypeRules that this kind uses, directly or indirectly, without duplicates.

        Raises ValueError if two different TypeRules have the same name.
        """
        return TypeRules("", uses=self.types).walk()

    def document(self, plugins: Sequence[Plugin] = (), settings: Mapping[str, Any] = _NO_SETTINGS) -> dict[str, Any]:
        """Return the JSON document that the core compiles. It includes the `plugins` that apply to this kind, in order.
        `settings` are the cluster settings that behaviors need (`serviceCidr`, `podRanges`)."""
        named: dict[str, Any] = json.loads(self._encode_declared(plugins, settings))
        if self.custom:
            own = self.custom
            named["custom"] = {"schema": own.schema, "stored": own.stored, "served": own.served}
            if own.webhook:
                named["custom"]["webhook"] = own.webhook
            if own.defined_by:
                named["definedBy"] = dict(zip(("group", "plural", "name"), own.defined_by, strict=True))
        return named

    def _encode_declared(self, plugins: Sequence[Plugin], settings: Mapping[str, Any]) -> str:
        """The document without a custom schema, with `{kind}` replaced by the kind's name."""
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
        if self.confidential:
            out["confidential"] = True
        if self.behavior:
            out["behavior"] = {"name": self.behavior, "settings": dict(settings)}
        if self.creates:
            out["creates"] = dict(zip(("group", "plural", "subresource"), self.creates, strict=True))
        if self.storage:
            out["storage"] = asdict(self.storage) | {"fields": [list(pair) for pair in self.storage.fields]}
        if self.feature_level:
            out["featureLevel"] = self.feature_level
        if self.list_kind:
            out["listKind"] = self.list_kind
        if self.deprecation:
            out["deprecation"] = self.deprecation
        return _encode_json(out).replace("{kind}", json.dumps(self.kind)[1:-1])

    def encode(self, plugins: Sequence[Plugin] = (), settings: Mapping[str, Any] = _NO_SETTINGS) -> bytes:
        """`document` encoded as the bytes for `Machinery.add_kinds`."""
        if self.custom:
            return _encode_json(self.document(plugins, settings)).encode()
        return self._encode_declared(plugins, settings).encode()
