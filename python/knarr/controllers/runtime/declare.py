"""The declaration of a controller, and the views that its reconcile reads.

A controller declares the fields that it reads as NamedTuple classes, one for each kind:

    class Pod(NamedTuple):
        namespace: str
        name: str
        uid: str
        revision: int
        phase: Annotated[str | None, "status.phase"]

The controller gets rows with exactly these fields. Changes of other fields do not trigger a reconcile. See
knarr._core.View for the syntax of paths.

A controller that only needs counts declares the fields by which the view should group the objects:

    class Alike(NamedTuple):
        number: int
        phase: Annotated[str | None, "status.phase"]
"""

import annotationlib
from collections import namedtuple
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    NamedTuple,
    Protocol,
    Self,
    cast,
    dataclass_transform,
    get_type_hints,
)

from knarr.client.protocol import Resource
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import (
    Every,
    ItsController,
    Itself,
    ItsNamespace,
    NamedByField,
    NamedByLabel,
    ReferencedBy,
    SelectedBy,
    Wakes,
    core_mapping,
)
lazy from knarr._core import View
lazy from knarr.client.errors import ApiError
lazy from knarr.client.protocol import Object


@dataclass(frozen=True, slots=True)
class Watch:
    """A kind that a controller reads, and the keys that its changes wake: `Watch(PODS, Pod, (Itself(),))`."""

    resource: Resource
    row: type[Any]  # The row class, which declares the fields.
    wakes: tuple[Wakes, ...] = ()  # The keys that a change wakes. Without any, the kind is only read.
    indexes: tuple[str, ...] = ()  # The paths that `with_field` can look up.
    labels: bool = False  # Whether to index labels, which selectors need.
    counts: tuple[type[Any], ...] = ()  # Classes that count groups of objects, for `views.counts`.
    deferred: bool = False  # If the kind is not served yet, this controller waits while the others start.


@dataclass(frozen=True, slots=True)
class Writes:
    """The verbs that a controller uses on a resource or a subresource: `Writes(PODS, ("patch",), "status")`. The
    controller's roles allow only these verbs."""

    resource: Resource
    verbs: tuple[str, ...]
    subresource: str = ""
    fields: tuple[str, ...] = ()  # For a kind with several writers: the fields that only this controller writes.

    def __post_init__(self) -> None:
        if isinstance(cast(object, self.verbs), str):
            object.__setattr__(self, "verbs", (self.verbs,))  # Accept `("create")`, where the comma was forgotten.


@dataclass(frozen=True, slots=True)
class Controller:
    """The declaration of a controller: what it reads, what it may write, and `reconcile(views, key, now) -> Plan`.

    A key is `NAMESPACE/NAME`, or `/NAME` for a cluster-scoped object. `now` is the current time in UTC.
    """

    name: str  # The controller's name in logs and metrics, and the field manager of its applies.
    account: str  # The name of the controller's ServiceAccount.
    watches: tuple[Watch, ...]
    writes: tuple[Writes, ...]
    # A pure function, or a coroutine function if it has effects outside the cluster.
    reconcile: Callable[[Views, str, datetime], Plan | Awaitable[Plan]]
    workers: int = 5  # How many keys are processed at once.
    catalog: bool = False  # Whether the controller reads the metadata of every resource, and may write any of them.
    source: str = ""  # The source of the controller's Events; by default its account.
    # Whether the controller's keys are the uids of owners and dependents that need garbage collection.
    ownership: bool = False
    initial: tuple[str, ...] = ()  # Keys to queue at startup, for work that is not triggered by any change.
    # RBAC rules beyond the declared reads and writes.
    extra_rules: tuple[dict[str, list[str]], ...] = ()


def is_knarrs_own(controller: Controller) -> bool:
    function = getattr(controller.reconcile, "func", controller.reconcile)  # The function may be a `functools.partial`.
    return (getattr(function, "__module__", None) or "").startswith("knarr.controllers.")


class Lens[R](Protocol):
    """The rows of one kind: `views[Pod]`. Cluster-scoped objects have the namespace "". Orders are stable."""

    def __len__(self) -> int: ...

    def get(self, namespace: str, name: str) -> R | None:
        """The row of one object, or None."""

    def of_uid(self, uid: str) -> R | None:
        """The row with this uid, or None."""

    def all(self) -> list[R]:
        """All rows."""

    def in_namespace(self, namespace: str) -> list[R]:
        """The rows of one namespace."""

    def owned_by(self, uid: str) -> list[R]:
        """The rows with an owner reference to this uid."""

    def controlled_by(self, uid: str) -> list[R]:
        """The rows whose controlling owner has this uid."""

    def orphans(self, selector: dict[str, Any] | None, namespace: str) -> list[R]:
        """The rows without a controlling owner that match a LabelSelector."""

    def strays(self, uid: str, selector: dict[str, Any] | None) -> list[R]:
        """The rows with this controlling owner that do not match a LabelSelector."""

    def with_field(self, field: str, value: str) -> list[R]:
        """The rows whose `field` equals `value`. The field must be listed in `Watch(indexes=...)`."""

    def field_values(self, field: str) -> dict[str, int]:
        """The strings at an indexed path, each with its number of rows."""

    def selected(self, selector: dict[str, Any] | None, namespace: str | None = None) -> list[R]:
        """The rows that match a LabelSelector, such as `{"matchLabels": {"app": "web"}}`, by default in all
        namespaces. As in Kubernetes, `{}` matches all rows, and None matches none."""

    def labelled(self, labels: dict[str, Any] | None, namespace: str) -> list[R]:
        """The rows that have all of these labels, such as `{"app": "web"}`. An empty map matches none."""


class Counts[R](Protocol):
    """Counts an owner's objects, grouped by the values of the declared fields (knarr._core.Counts)."""

    def of(self, uid: str, selector: dict[str, Any] | None, namespace: str | None = None) -> list[R]: ...


@dataclass_transform(frozen_default=True)
class _InheritableTuple(type):
    """A metaclass for named tuples that inherit their base's fields. A subclass of a NamedTuple cannot add fields."""

    def __new__(cls, name: str, bases: tuple[Any, ...], body: dict[str, Any], **options: Any) -> _InheritableTuple:
        own = body.get("__annotations__", ())  # A user's module may turn deferred annotations off.
        if annotate := annotationlib.get_annotate_from_class_namespace(body):
            own = annotationlib.call_annotate_function(annotate, annotationlib.Format.FORWARDREF)
        fields = [*(field for base in bases for field in base._fields), *own]
        return super().__new__(cls, name, (namedtuple(name, fields), *bases), body | {"__slots__": ()}, **options)


class ObjectRow(metaclass=_InheritableTuple):
    """The four fields with which every row begins. The rows of the built-in controllers inherit them."""

    namespace: str
    name: str
    uid: str
    revision: int  # The object's resourceVersion.

    if TYPE_CHECKING:

        def _replace(self, **changes: Any) -> Self: ...


class Identity(ObjectRow):
    """An object of any kind, without further fields. It is cheap to read, whatever the object contains."""


class Meta(ObjectRow):
    """The metadata of an object of any kind."""

    owners: list[dict[str, Any]] | None
    finalizers: list[str] | None
    deleted: str | None


META_PATHS: tuple[str, ...] = ("metadata.ownerReferences", "metadata.finalizers", "metadata.deletionTimestamp")

_PATHS: dict[type[Any], tuple[str, ...]] = {Meta: META_PATHS}


class ApiService(ObjectRow):
    service: Annotated[dict[str, Any] | None, "spec.service"]  # None if the API server itself serves the version.
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]


class Question(NamedTuple):
    """A request that changes nothing.

    If it has a JSON body, it is a POST. The body is then an object that the server does not store, like a TokenRequest.
    """

    path: str
    body: str = ""


class MetadataList(Question):
    """A request for a list whose items have only their metadata."""


class Unanswered(Exception):
    """A reconcile needs responses that it has not received yet."""

    def __init__(self, questions: tuple[Question, ...]) -> None:
        super().__init__(*questions)
        self.questions = questions


class Outdated(Exception):
    """The server has a newer state of the reconciled object. Nothing is done until the watch wakes the key."""


class Views:
    """The data that one controller reads. `views[Pod]` gives the rows of the row class `Pod`. `views.counts(Alike)`
    gives object counts, grouped by the fields of `Alike`.

    `catalog`: the metadata of every resource, if declared.
    `settings`: values from the start of the process (the root CA, grace periods).
    `memory`: what a controller has seen and when, if the API does not record it. A restart clears this memory,
        and that must cause nothing worse than a longer wait.
    """

    __slots__ = ("_answers", "_lenses", "catalog", "memory", "settings")

    def __init__(
        self,
        lenses: Mapping[type[Any], Any],
        catalog: Catalog | None = None,
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        self._lenses = lenses
        self.catalog = catalog or Catalog()
        self.settings = settings or {}
        self.memory: dict[str, Any] = {}
        self._answers: Mapping[Question, Object | ApiError] = {}

    def ask(self, *questions: Question) -> list[Object | ApiError]:
        """Request data that no watch provides, such as the metrics of metrics.k8s.io, and return the responses.

        If a response is missing, the reconcile ends here and runs again from its beginning when the response has
        arrived. So call this before changing `memory`."""
        missing = tuple(question for question in questions if question not in self._answers)
        if missing:
            raise Unanswered(missing)
        return [self._answers[question] for question in questions]

    def answered(self, answers: Mapping[Question, Object | ApiError]) -> Views:
        """Return views that share these lenses and memory, and also have the server's responses."""
        views = Views(self._lenses, self.catalog, self.settings)
        views.memory, views._answers = self.memory, answers
        return views

    def __getitem__[R](self, row: type[R]) -> Lens[R]:
        return cast("Lens[R]", self._lenses[row])

    def counts[R](self, row: type[R]) -> Counts[R]:
        """The counts for a class of `Watch(counts=...)`, whose first field is `number`."""
        return cast("Counts[R]", self._lenses[row])


@dataclass(slots=True)
class Catalog:
    """Every resource of the server that can be listed and deleted."""

    entries: dict[Resource, Lens[Meta]] = field(default_factory=dict)  # The views of the resources' metadata.
    unseen: list[Resource] = field(default_factory=list)  # Resources without a view, such as events.
    complete: bool = False  # Whether discovery succeeded for all groups.
    failures: list[str] = field(default_factory=list)  # The errors that make the catalog incomplete.
    unlisted: list[str] = field(default_factory=list)  # An error for each resource that could not be listed yet.
    # The last views of resources that are no longer served, by group and kind.
    former: dict[tuple[str, str], tuple[Resource, Lens[Meta]]] = field(default_factory=dict)
    singly_deleted: frozenset[Resource] = frozenset()  # Resources without the verb deletecollection.
    api_services: frozenset[str] = frozenset()  # The uids of the remote APIServices when discovery last began.

    def of_kind(self, api_version: str, kind: str) -> tuple[Resource, Lens[Meta]] | None:
        """The resource that an owner reference names. The version may be another one of the same group."""
        group = api_version.rpartition("/")[0]
        for resource, lens in self.entries.items():
            if resource.kind == kind and resource.group == group:
                return resource, lens
        return None


def paths_of(row: type[Any]) -> tuple[str, ...]:
    """The declared paths of a row class, in order.

    The leading fields have no path: namespace, name, uid and revision, or `number` in a class of counts.
    """
    known = _PATHS.get(row)
    if known is not None:
        return known
    try:
        hints = get_type_hints(row, include_extras=True)
    except NameError as error:
        message = f"{row.__name__} has a field of the type {error.name}, which must be imported at run time"
        raise TypeError(message) from None
    names = list(row._fields)
    fixed = 1 if names[:1] == ["number"] else 4
    if fixed == 4 and names[:4] != ["namespace", "name", "uid", "revision"]:
        raise TypeError(f"{row.__name__} must begin with namespace, name, uid, revision, or with number")
    paths = []
    for name in names[fixed:]:
        metadata: tuple[Any, ...] = getattr(hints[name], "__metadata__", ())
        if len(metadata) != 1 or not isinstance(metadata[0], str):
            raise TypeError(f"{row.__name__}.{name} needs Annotated[..., 'a.path']")
        paths.append(metadata[0])
    _PATHS[row] = tuple(paths)
    return _PATHS[row]


def watched_paths(controller: Controller, watch: Watch) -> list[str]:
    """All field paths that a controller's declaration uses in the objects of this watch."""
    paths = [*(path for row in (watch.row, *watch.counts) for path in paths_of(row)), *watch.indexes]
    for wakes in map(core_mapping, watch.wakes):
        paths += [path for path in wakes.fields or () if path != "*"]
        match wakes:
            case Itself(containing=(path, _)) | ItsNamespace(containing=(path, _)) | NamedByField(path=path):
                paths.append(path)
    for wakes in (wakes for each in controller.watches for wakes in each.wakes):
        match wakes:
            case Every(row=row, with_field=(path, _)) | SelectedBy(row=row, path=path) if row is watch.row:
                paths.append(path)
            case ReferencedBy(row=row, path=path) if row is watch.row:
                paths.append(path)
    return paths


def view_requirements(controllers: Iterable[Controller]) -> dict[Resource, tuple[list[str], list[str], bool]]:
    """What one shared view must store for each resource: paths, field indexes, whether labels are indexed."""
    kept: dict[Resource, tuple[dict[str, None], dict[str, None], bool]] = {}
    for controller in controllers:
        for watch in controller.watches:
            fields, indexes, labels = kept.get(watch.resource, ({}, {}, False))
            fields |= dict.fromkeys(watched_paths(controller, watch))
            indexes |= dict.fromkeys(watch.indexes)
            for wakes in (wakes for each in controller.watches for wakes in each.wakes):
                if isinstance(wakes, Every) and wakes.row is watch.row and wakes.with_field:
                    indexes[wakes.with_field[0]] = None
                if isinstance(wakes, ReferencedBy) and wakes.row is watch.row:
                    indexes[wakes.path] = None
            kept[watch.resource] = (fields, indexes, labels or watch.labels)
    return {
        resource: ([*dict.fromkeys([*META_PATHS, *fields])], [*indexes], labels)
        for resource, (fields, indexes, labels) in kept.items()
    }


def bind_views(
    controller: Controller, views: Mapping[Resource, View], settings: Mapping[str, Any] | None = None
) -> Views:
    """Build a controller's `Views` on top of the shared views."""
    lenses: dict[type[Any], Any] = {}
    for watch in controller.watches:
        view = views[watch.resource]
        lenses[watch.row] = view.lens(watch.row, list(paths_of(watch.row)))
        lenses |= {row: view.counts(row, list(paths_of(row))) for row in watch.counts}
    return Views(lenses, None, settings)


def keys_to_wake(every: Every, lens: Lens[Any]) -> list[str]:
    """The keys that `every` wakes. lens: any lens over the resource."""
    rows = lens.all() if every.with_field is None else lens.with_field(*every.with_field)
    return [f"{row.namespace}/{row.name}" for row in rows]


def referring_keys(wakes: ReferencedBy, lens: Lens[Any], changed: list[str]) -> list[str]:
    """The keys of the objects that refer to a changed object. lens: any lens over the resource of `wakes.row`."""
    keys = []
    for key in changed:
        namespace, _, name = key.partition("/")
        for row in lens.with_field(wakes.path, name):
            if not namespace or row.namespace in ("", namespace):
                keys.append(f"{row.namespace}/{row.name}")
    return keys


def subscribe(controller: Controller, views: Mapping[Resource, View]) -> list[tuple[Resource, int, Wakes]]:
    """Subscribes to the changes that a controller's watches declare.

    A reader must translate each key: with `keys_to_wake` for `Every`, with `referring_keys` for `ReferencedBy`, and
    with the watch's `keys` for `Related`.
    """
    resource_of = {watch.row: watch.resource for watch in controller.watches}
    subscribed: list[tuple[Resource, int, Wakes]] = []
    for watch in controller.watches:
        view = views[watch.resource]
        for declared in watch.wakes:
            wakes = core_mapping(declared)
            # Selectors read the label index, so a label change counts even if the row class declares no labels.
            seen = (*paths_of(watch.row), *(("metadata.labels",) if watch.labels else ()))
            fields = list(dict.fromkeys(wakes.fields if wakes.fields is not None else seen))
            match wakes:
                case Itself(containing=(path, text)):
                    identity = view.subscribe("containing", [*fields, path], argument=path, text=text)
                case Itself() | ReferencedBy():
                    identity = view.subscribe("itself", fields)
                case ItsNamespace(containing=(path, text)):
                    identity = view.subscribe("namespace", [*fields, path], argument=path, text=text)
                case ItsNamespace() | Every():
                    identity = view.subscribe("namespace", fields)
                case ItsController(kind=kind):
                    identity = view.subscribe("controller", fields, argument=kind)
                case NamedByLabel(label=label):
                    identity = view.subscribe("label", fields, argument=label)
                case NamedByField(path=path):
                    identity = view.subscribe(
                        "field", [*fields, path] if wakes.fields is None else fields, argument=path
                    )
                case SelectedBy(row=row, path=path, plain=plain, orphans=orphans):
                    other = views[resource_of[row]]
                    identity = view.select(other, path, fields, plain=plain, orphans=orphans)
                case _:
                    raise TypeError(f"{wakes!r} does not say which keys it wakes")
            subscribed.append((watch.resource, identity, declared))
    return subscribed
