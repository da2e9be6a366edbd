"""Follows a run's objects, and tells how many have reached a condition, and when.

The core tracks pods and nodes itself, because there may be hundreds of thousands. For other kinds and conditions,
the core keeps a journal of the objects' latest versions, and this module tests each version against the condition.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final
from urllib.parse import urlencode

from knarr import _core
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.resources import NODES, PODS
from knarr.codec import json_loads
from knarr.kits.objects import resource_version_of
from knarr.load import readiness
from knarr.load.progress import ProgressBoard
from knarr.sdk.objects import wrap_dicts
from knarr.sdk.wait import Condition

_VERSIONS_PER_POLL: Final = 2000  # a limit, so that one poll does not block the event loop for long


@dataclass
class ObjectSet:
    """The objects from one template. They are spread round-robin over `namespaces`."""

    resource: Resource
    name: str
    namespaces: list[str]  # [""] for a cluster-scoped kind
    revisions: dict[int, int] = field(default_factory=dict)  # The last written revision, by object number.
    written: dict[int, float] = field(default_factory=dict)  # When that write was due.
    reached: set[str] = field(default_factory=set)  # The conditions that all objects have reached since the last write.

    def key(self, number: int) -> str:
        return f"{self.namespaces[number % len(self.namespaces)]}/{self.name}-{number}"

    def paths(self, rest: str = "") -> list[str]:
        """One path template per namespace. `$N` stands for the object's number."""
        return [f"{self.resource.path(space)}/{self.name}-$N{rest}" for space in self.namespaces]

    def record_write(self, number: int, revision: int, at: float) -> None:
        self.revisions[number] = revision
        self.written[number] = at
        self.reached.clear()


class Observer:
    """Holds a run's watches of its own objects. Each watch starts when it is first used."""

    def __init__(
        self, client: HttpClient, selector: str, namespaces: list[str], node_prefix: str, board: ProgressBoard
    ) -> None:
        self._client = client
        self._query = urlencode({"labelSelector": selector})
        self._namespaces = namespaces
        self._node_prefix = node_prefix
        self._board = board
        self._journals: dict[Resource, _core.Journal] = {}
        self._tracks: list[_core.Track] = []
        self._are_pods_awaited = False

    @cached_property
    def pods(self) -> _core.Track:
        """All pods of the run's namespaces."""
        return self._track(self._pod_path(), (self._namespaces, self._node_prefix))

    @cached_property
    def nodes(self) -> _core.Track:
        return self._track(f"{NODES.path()}?{self._query}", None)

    def journal(self, resource: Resource) -> _core.Journal:
        if resource not in self._journals:
            self._journals[resource] = _core.Journal(self._client.transport, f"{resource.path()}?{self._query}")
            self._board.error_sources.append(self._journals[resource])
        return self._journals[resource]

    @contextmanager
    def following(self, objects: ObjectSet, until: Condition) -> Iterator[PodWait | JournalWait]:
        word = readiness.name_of_condition(until)
        if not is_tracked(objects.resource, until):
            yield JournalWait(self.journal(objects.resource), objects, until)
        elif self._are_pods_awaited:  # The shared track serves only one step at a time, and is in use.
            track = self._track(self._pod_path(), (self._namespaces, ""))
            try:
                yield PodWait(self._client, track, objects, word)
            finally:
                track.cancel()
        else:
            self._are_pods_awaited = True
            try:
                yield PodWait(self._client, self.pods, objects, word)
            finally:
                self._are_pods_awaited = False

    def close(self) -> None:
        for track in self._tracks:
            track.cancel()
        for journal in self._journals.values():
            journal.cancel()

    def _pod_path(self) -> str:
        return PODS.path(self._namespaces[0] if len(self._namespaces) == 1 else "")

    def _track(self, path: str, pods: tuple[list[str], str] | None) -> _core.Track:
        track = _core.Track(self._client.transport, path, pods=pods)
        self._tracks.append(track)
        self._board.error_sources.append(track)
        return track


def is_tracked(resource: Resource, until: Condition) -> bool:
    """Whether the core judges this condition, so that no journal is needed."""
    return resource == PODS and until in (*readiness.OWN_WORDS, "delete")


class PodWait:
    """Counts the pods that are ready, bound or gone."""

    def __init__(self, client: HttpClient, track: _core.Track, objects: ObjectSet, until: str) -> None:
        self.total = len(objects.revisions)
        self._client = client
        self._track = track
        self._objects = objects
        self._until = until
        # Count no pod as gone until the watch reaches the last write. Before that, the watch may not show the pod yet.
        self._revision_min = max(objects.revisions.values(), default=0) if until == "gone" else 0
        track.want([(objects.key(number), revision) for number, revision in objects.revisions.items()])

    def count_done(self) -> int:
        revision = self._track.revision
        if revision is None or revision < self._revision_min:
            return 0
        return self.total - self._track.missing(self._until)

    async def describe_one_missing(self) -> str:
        if (key := self._track.any_missing) is None or self._until == "gone":
            return ""
        namespace, _, name = key.partition("/")
        try:
            return f"{name}: {readiness.describe_unmet(await self._client.get(PODS, name, namespace), self._until)}"
        except ApiError as error:
            return error.message


class JournalWait:
    """Counts the objects that have reached a condition since their last write. It supports every condition."""

    def __init__(self, journal: _core.Journal, objects: ObjectSet, until: Condition) -> None:
        self.total = len(objects.revisions)
        self.times: dict[int, float] = {}  # when each object reached the condition, by its number
        self.present: set[int] = set()
        self._journal = journal
        self._objects = objects
        self._revisions = dict(objects.revisions)
        self._revision_min = max(self._revisions.values(), default=0)
        self._numbers = {objects.key(number): number for number in self._revisions}
        self._until = until
        self._test = None if until in ("gone", "delete") else readiness.object_test(objects.resource, until)
        self._began = time.monotonic()
        self._position = 0
        self._is_current = False
        self._unmet: dict[int, bytes] = {}  # the latest version of each object that lacks the condition

    def count_done(self) -> int:
        """Test the new versions. Raises InputError if the condition cannot be judged."""
        revision = self._journal.revision
        versions = self._journal.after(self._position, _VERSIONS_PER_POLL)
        now = time.monotonic()
        for position, key, age, encoded in versions:
            self._position = position
            if (number := self._numbers.get(key)) is not None:
                self._judge(number, encoded, now - age)
        if revision is not None and revision >= self._revision_min and len(versions) < _VERSIONS_PER_POLL:
            self._is_current = True
        if not self._is_current:
            return 0
        return self.total - len(self.present) if self._test is None else len(self.times)

    def count_unmet(self) -> int:
        """Like `count_done`, but returns how many objects exist and lack the condition."""
        self.count_done()
        return len(self.present - self.times.keys()) if self._is_current else self.total

    async def describe_one_missing(self) -> str:
        number = min(self._revisions.keys() - self.times.keys(), default=None)
        if number is None or self._test is None or not self._is_current:
            return ""
        item = self._decode(self._unmet[number]) if number in self._unmet else None
        return f"{self._objects.name}-{number}: {readiness.describe_unmet(item, self._until)}"

    def _judge(self, number: int, encoded: bytes | None, seen: float) -> None:
        self._unmet.pop(number, None)
        if encoded is None:
            self.present.discard(number)
            return
        self.present.add(number)
        if self._test is None or (number in self.times and seen > self._began):
            return
        item = self._decode(encoded)
        if resource_version_of(item) >= self._revisions[number] and self._test(item):
            self.times.setdefault(number, seen)
        else:
            self.times.pop(number, None)  # The object lost the condition again before this wait began.
            self._unmet[number] = encoded

    def _decode(self, encoded: bytes) -> Object:
        resource = self._objects.resource
        item: Object = {"apiVersion": resource.api_version, "kind": resource.kind} | json_loads(encoded)
        return wrap_dicts(item) if callable(self._until) else item
