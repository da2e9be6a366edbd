"""The views of an operator, which check their arguments before they call the core.

An argument of the wrong type or shape always raises. Other mistakes, such as a swapped namespace and name, can only be
inferred from the cluster's data, and tenants control that data. So those mistakes go to `report`, which raises in tests
and only logs in production.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from knarr._arguments import check_mapping, wrong_shape
from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.declare import Controller, Counts, Lens, Views, Watch
from knarr.controllers.runtime.given import given as unchecked_given
from knarr.operators.arguments import UsageError, check_labels, check_selector, check_type
from knarr.operators.owning import Deletion
from knarr.operators.rewrites import Reads
from knarr.operators.schemas import check_resource, path_problems, shape_of


class _NotWatched(UsageError, KeyError):
    def __str__(self) -> str:
        return str(self.args[0])  # A KeyError would quote the message.


def reject(problem: str) -> None:
    raise UsageError(problem)


def given(
    controller: Controller, objects: Iterable[Mapping[str, Any]], settings: Mapping[str, Any] | None = None
) -> Views:
    """Build the views that `controller` would have of these objects, to test its reconcile without a cluster.

    Missing uids and resourceVersions are generated. `settings` become `views.settings`. Raises ValueError if the
    controller does not watch an object's kind, or if an object or a row's path names an unknown field of a built-in
    kind.
    """
    check_type("controller", controller, Controller)
    check_mapping("settings", settings or {})
    if isinstance(objects, (Mapping, str)):
        raise wrong_shape("objects", "a list of dicts", objects)
    objects = list(objects)
    for item in objects:
        check_mapping("each item of objects", item)
        if not (item.get("apiVersion") and item.get("kind") and (item.get("metadata") or {}).get("name")):
            raise wrong_shape("each item of objects", "an object with apiVersion, kind and metadata.name", item)
        check_labels("metadata.labels", item["metadata"].get("labels"))
    for watch in controller.watches:
        check_resource("Watch.resource", watch.resource)
        for problem in path_problems(controller, watch):
            reject(problem)
        for item in objects:
            if (item["apiVersion"], item["kind"]) == (watch.resource.api_version, watch.resource.kind):
                shape_of(watch.resource).check(item, item["kind"])
    return CheckedViews(unchecked_given(controller, objects, settings), controller, reject)


class CheckedViews(Views):
    """The views of one reconcile. `namespace`, if set, is the only namespace that is watched."""

    __slots__ = ("_controller", "_key", "_namespace", "_report", "reads")

    def __init__(
        self, views: Views, controller: Controller, report: Callable[[str], None], key: str = "", namespace: str = ""
    ) -> None:
        super().__init__(views._lenses, views.catalog, views.settings)
        self.memory, self._answers = views.memory, views._answers
        self._controller, self._report, self._key, self._namespace = controller, report, key, namespace
        self.reads = Reads()

    def __getitem__[R](self, row: type[R]) -> Lens[R]:
        watches = [watch for watch in self._controller.watches if watch.row is row]
        if not watches:
            classes = (watch.row for watch in self._controller.watches)
            rows = ", ".join(each.__name__ for each in classes if each is not Deletion)
            raise _NotWatched(f"{self._controller.name} has no Watch for {row!r}; its row classes are {rows}")
        if len(watches) > 1 and len({watch.resource for watch in watches}) > 1:
            self._report(f"views[{row.__name__}] has only the last of its kinds; give each kind its own row class")
        return _CheckedLens(self, watches[-1], self._lenses[row])

    def counts[R](self, row: type[R]) -> Counts[R]:
        if not any(row in watch.counts for watch in self._controller.watches):
            raise _NotWatched(f"{self._controller.name} has no Watch with {row!r} in its counts")
        return _CheckedCounts(self, self._lenses[row])

    def ask(self, *questions: Any) -> list[Any]:
        for question in questions:
            if not isinstance(question, tuple) or len(question) != 2:
                raise wrong_shape(
                    "each argument of ask", "a pair of a path and a body, which is '' for a GET", question
                )
        return self.note_value(super().ask(*questions))

    def answered(self, answers: Mapping[Any, Any]) -> Views:
        check_mapping("answers", answers)
        return CheckedViews(super().answered(answers), self._controller, self._report, self._key, self._namespace)

    def note_value[R](self, value: R) -> R:
        self.reads.values.append(value)
        return value

    def _all_lenses(self) -> list[Lens[Any]]:
        return [self._lenses[watch.row] for watch in self._controller.watches]

    def check_order(self, watch: Watch, namespace: str, name: str) -> None:
        """Report a lookup that seems to have swapped the namespace and the name.

        That is the case if the swapped lookup finds an object, and `namespace` is not a known namespace.
        """
        if not self._lenses[watch.row].get(name, namespace) or self._key.lstrip("/").partition("/")[0] == namespace:
            return
        if not any(lens.get("", namespace) or lens.in_namespace(namespace) for lens in self._all_lenses()):
            self._report(f"the namespace comes before the name: there is a {watch.resource.kind} {name}/{namespace}")

    def explain_missing(self, watch: Watch, namespace: str, name: str) -> None:
        resource = watch.resource
        if resource.namespaced and namespace and self._lenses[watch.row].get("", name):
            self._report(f"the given {resource.kind} {name} has no metadata.namespace")
        # A miss is normal for the current key, or for an object of another watched kind. A controller with keys of
        # several kinds looks up each key in every kind.
        if self._key == f"{namespace}/{name}" or any(lens.get(namespace, name) for lens in self._all_lenses()):
            return
        if "/" in name:
            self._report(f"{name!r} is a key, not a name; write get(*key.split('/'))")
        # Views from `given` have no current key. There, a miss in an empty view may be a test of a deleted object.
        if self._key or len(self._lenses[watch.row]):
            self.explain_empty(resource, namespace)
        self.check_order(watch, namespace, name)

    def explain_empty(self, resource: Resource, namespace: str) -> None:
        if not resource.namespaced:
            if namespace:
                self._report(f"a {resource.kind} is cluster-scoped, so its namespace is '', not {namespace!r}")
        elif not namespace or any(mark in namespace for mark in "/=*,"):
            self._report(f"a {resource.kind} is in a namespace, and {namespace!r} is not the name of one")
        elif self._namespace not in ("", namespace):
            self._report(f"the operator reads the namespace {namespace}, but watches only {self._namespace}")

    def check_uid(self, uid: str) -> str:
        check_type("uid", uid, str)
        if self._key:
            is_name = "/" in self._key and self._key.partition("/")[2] == uid
        else:
            is_name = any(row.name == uid for lens in self._all_lenses() for row in lens.all())
        if uid and (is_name or "/" in uid) and not any(x.of_uid(uid) or x.owned_by(uid) for x in self._all_lenses()):
            self._report(f"{uid!r} is a name, not a uid")
        return uid


class _CheckedCounts:
    def __init__(self, views: CheckedViews, counts: Counts[Any]) -> None:
        self._views = views
        self._counts = counts

    def of(self, uid: str, selector: Object | None, namespace: str | None = None) -> list[Any]:
        check_selector(selector)
        return self._views.note_value(self._counts.of(uid, selector, namespace))


class _CheckedLens:
    """Implements `Lens`. The types of the string arguments are checked by the core."""

    def __init__(self, views: CheckedViews, watch: Watch, lens: Lens[Any]) -> None:
        self._views, self._watch, self._lens = views, watch, lens

    def __len__(self) -> int:
        return self._views.note_value(len(self._lens))

    def get(self, namespace: str, name: str) -> Any:
        row = self._lens.get(namespace, name)
        if row is None and (namespace or name):  # Both are empty for an optional reference that is not set.
            self._views.explain_missing(self._watch, namespace, name)
        return self._noted_row(row)

    def of_uid(self, uid: str) -> Any:
        return self._noted_row(self._lens.of_uid(self._views.check_uid(uid)))

    def all(self) -> list[Any]:
        return self._noted(self._lens.all())

    def in_namespace(self, namespace: str) -> list[Any]:
        return self._explained(self._lens.in_namespace(namespace), namespace)

    def owned_by(self, uid: str) -> list[Any]:
        return self._noted(self._lens.owned_by(self._views.check_uid(uid)))

    def controlled_by(self, uid: str) -> list[Any]:
        return self._noted(self._lens.controlled_by(self._views.check_uid(uid)))

    def orphans(self, selector: Object | None, namespace: str) -> list[Any]:
        check_selector(selector)
        return self._explained(self._lens.orphans(selector, namespace), namespace)

    def strays(self, uid: str, selector: Object | None) -> list[Any]:
        check_selector(selector)
        return self._noted(self._lens.strays(self._views.check_uid(uid), selector))

    def with_field(self, field: str, value: str) -> list[Any]:
        return self._noted(self._look_up(self._lens.with_field, field, value))

    def field_values(self, field: str) -> dict[str, int]:
        return self._views.note_value(self._look_up(self._lens.field_values, field))

    def selected(self, selector: Object | None, namespace: str | None = None) -> list[Any]:
        check_selector(selector)
        return self._explained(self._lens.selected(selector, namespace), namespace)

    def labelled(self, labels: Object | None, namespace: str) -> list[Any]:
        check_labels("labels", labels)
        return self._explained(self._lens.labelled(labels, namespace), namespace)

    def _explained(self, rows: list[Any], namespace: str | None) -> list[Any]:
        if not rows and namespace is not None:
            self._views.explain_empty(self._watch.resource, namespace)
        return self._noted(rows)

    def _noted(self, rows: list[Any]) -> list[Any]:
        self._views.reads.rows.append((self._watch.resource, tuple(rows)))
        return rows

    def _noted_row(self, row: Any) -> Any:
        return None if row is None else self._noted([row])[0]

    def _look_up[R](self, method: Callable[..., R], field: str, *values: str) -> R:
        try:
            return method(field, *values)
        except ValueError:
            if field in self._watch.indexes:
                raise
            raise UsageError(f"{field!r} is not one of the paths in Watch(indexes={self._watch.indexes})") from None
