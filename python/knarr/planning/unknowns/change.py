"""A rehearsed change, and the real objects around it."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from knarr.client import resources
from knarr.client.discovery import ServedResource
from knarr.client.errors import ApiError, ConnectionFailed, NotFound
from knarr.client.http import HttpClient
from knarr.client.pages import read_items
from knarr.client.protocol import Object, Resource
from knarr.client.wire import finish
from knarr.kits.objects import annotations_of, name_of, namespace_of
from knarr.planning.kinds import Coverage
from knarr.planning.report import Unknown, WorkloadChange
from knarr.planning.unknowns.census import Census, Ref
from knarr.planning.writes import Write

_NOT_CONTENT: Final = ("apiVersion", "kind", "metadata", "status")


@dataclass
class Change:
    """A rehearsed change, with access to the real objects that it may affect. `real` must be read-only.

    `finalizers` has the finalizers that the copy dropped from its objects.
    """

    real: HttpClient
    served: Sequence[ServedResource]
    coverage: Coverage
    census: Census
    finalizers: Mapping[tuple[str, str, str], Sequence[str]]
    writes: Sequence[Write]
    workloads: Sequence[WorkloadChange]
    #: For each failed list request, by resource and namespace: the question that the plan therefore cannot answer.
    failed_reads: dict[tuple[Resource, str], str] = field(default_factory=dict)
    _lists: dict[tuple[Resource, str], list[Object]] = field(default_factory=dict)
    _keys: dict[Ref, frozenset[str]] = field(default_factory=dict)

    @cached_property
    def written(self) -> dict[Ref, Write]:
        return {ref_of(each): each for each in self.writes}

    def before(self, resource: Resource, namespace: str, question: str) -> list[Object]:
        """List the real objects of a kind. If that fails, return [] and report `question` as unanswered."""
        key = resource, namespace
        if key not in self._lists:
            self._lists[key] = []
            path = resource.path(namespace)
            try:
                self._lists[key] = list(read_items(lambda query: finish(self.real.call("GET", path, query))))
            except ConnectionFailed:
                raise
            except NotFound:  # The server lacks the kind.
                pass
            except ApiError:
                self.failed_reads[key] = question
        return self._lists[key]

    def after(self, resource: Resource, namespace: str, question: str) -> list[Object]:
        """Like `before`, but with the change's writes applied. Only for the built-in kinds."""
        real = self.before(resource, namespace, question)
        found: dict[tuple[str, str], Object | None] = {(namespace_of(each), name_of(each)): each for each in real}
        for write in self._writes_by_resource.get(resource, ()):
            if namespace in ("", write.namespace):
                found[write.namespace, write.name] = write.after
        return [each for each in found.values() if each]

    def keys_before(self, namespace: str, kind: str, name: str) -> frozenset[str]:
        """The keys of a ConfigMap or Secret. Its values are not kept."""
        ref = Ref(kind, namespace, name)
        if write := self.written.get(ref):
            return frozenset(entries_of(write.before))
        if ref not in self._keys:
            resource = resources.SECRETS if kind == "Secret" else resources.CONFIG_MAPS
            try:
                item = finish(self.real.call("GET", resource.path(namespace, name)))
            except ConnectionFailed:
                raise
            except NotFound:
                item = None
            except ApiError:  # Unreadable: assume one key with a unique name, so that a removed mount is still noticed.
                item = {"data": {f"of the {kind} {name}": ""}}
            self._keys[ref] = frozenset(entries_of(item))
        return self._keys[ref]

    def keys_after(self, namespace: str, kind: str, name: str) -> frozenset[str]:
        write = self.written.get(Ref(kind, namespace, name))
        return frozenset(entries_of(write.after)) if write else self.keys_before(namespace, kind, name)

    @cached_property
    def _writes_by_resource(self) -> dict[Resource, list[Write]]:
        found: dict[Resource, list[Write]] = {}
        for write in self.writes:
            found.setdefault(write.resource, []).append(write)
        return found


def ref_of(item: Write | WorkloadChange) -> Ref:
    return Ref(item.resource.kind if isinstance(item, Write) else item.kind, item.namespace, item.name)


def unknown(type_: str, subject: Ref, message: str) -> Unknown:
    return Unknown(type=type_, message=message, **subject._asdict())


def content_of(item: Object | None) -> Object:
    """An object without its metadata and status."""
    return {name: value for name, value in (item or {}).items() if name not in _NOT_CONTENT}


def changes_content(write: Write) -> bool:
    return write.before is None or write.after is None or content_of(write.before) != content_of(write.after)


def changed_annotations(write: Write) -> list[str]:
    old, new = annotations_of(write.before), annotations_of(write.after)
    return sorted(key for key in {*old, *new} if old.get(key) != new.get(key))


def changed_keys(write: Write) -> set[str]:
    """The keys of a ConfigMap or Secret that are added, changed or removed."""
    old, new = entries_of(write.before), entries_of(write.after)
    return {key for key in {*old, *new} if old.get(key) != new.get(key)}


def entries_of(item: Object | None) -> Object:
    return {**((item or {}).get("data") or {}), **((item or {}).get("binaryData") or {})}


def nested_values(value: Any) -> Iterator[Any]:
    """A decoded JSON value, and all values inside it."""
    yield value
    parts: Iterable[Any] = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    for part in parts:
        yield from nested_values(part)
