"""Merges the entries of many objects into the kernel's maps, at a cost that depends only on what has changed.

    web    hairpin: {10.244.0.7}   services: {192.0.2.9 . tcp . 80: goto of_2}
    www    hairpin: {10.244.0.7}   services: {192.0.2.9 . tcp . 80: goto of_5}

A key exists as long as any object has it. If several objects have the same key, the first object in sorted order
decides the value. In this example that is `web`, or `www` once `web` is gone.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

Owner = tuple[str, ...]
type Maps[Value] = Mapping[str, Mapping[str, Value]]


class Change[Value](NamedTuple):
    """The change of one map entry. None means that the key is absent."""

    map: str
    key: str
    before: Value | None
    after: Value | None


def merge_maps[Value](parts: Iterable[Maps[Value]]) -> dict[str, dict[str, Value]]:
    """Merge maps in one pass, without tracking changes. The first part that has a key decides its value."""
    whole: dict[str, dict[str, Value]] = {}
    for part in parts:
        for name, entries in part.items():
            into = whole.setdefault(name, {})
            for key, value in entries.items():
                into.setdefault(key, value)
    return whole


def diff_maps[Value](before: Maps[Value], after: Maps[Value]) -> Iterator[Change[Value]]:
    for name in sorted({*before, *after}):
        old = before.get(name, {})
        new = after.get(name, {})
        if old == new:
            continue
        yield from (Change(name, key, value, new.get(key)) for key, value in old.items() if new.get(key) != value)
        yield from (Change(name, key, None, value) for key, value in new.items() if key not in old)


class MergedMaps[Value]:
    """Merges the map entries of all owners, and tracks what has changed since the last `take`."""

    def __init__(self) -> None:
        self._parts: dict[Owner, Maps[Value]] = {}
        # A single owner is stored without a list. That is the usual case, and lists would double the memory.
        self._owners: dict[str, dict[str, Owner | list[Owner]]] = {}
        self._before: dict[tuple[str, str], Value | None] | None = None

    def get(self, name: str, key: str) -> Value | None:
        owners = self._owners.get(name, {}).get(key)
        if owners is None:
            return None
        return self._parts[owners[0] if isinstance(owners, list) else owners][name][key]

    @property
    def owner_count(self) -> int:
        return len(self._parts)

    def has_owner(self, owner: Owner) -> bool:
        return owner in self._parts

    def has_changes(self) -> bool:
        """False if `take` would return an empty list."""
        return self._before != {}

    def has_entries(self, name: str) -> bool:
        return name in self._owners

    def names(self) -> set[str]:
        """The names of all maps, including empty ones."""
        return {name for part in self._parts.values() for name in part}

    def whole(self) -> dict[str, dict[str, Value]]:
        return merge_maps(self._parts[owner] for owner in sorted(self._parts))

    def put(self, owner: Owner, part: Maps[Value]) -> int:
        """Replace an owner's entries; an empty part removes the owner. The caller must not modify the part afterwards.
        Returns how many entries have changed.
        """
        changes = list(diff_maps(self._parts.get(owner, {}), part))
        if self._before is not None:
            for name, key, _, _ in changes:
                self._before.setdefault((name, key), self.get(name, key))
        for name, key, before, after in changes:
            if before is None:
                self._add_owner(name, key, owner)
            elif after is None:
                self._remove_owner(name, key, owner)
        if part:
            self._parts[owner] = part
        else:
            self._parts.pop(owner, None)
        return len(changes)

    def take(self) -> list[Change[Value]] | None:
        """Return and clear the pending changes. The first call returns None, and the caller must use `whole`."""
        before, self._before = self._before, {}
        if before is None:
            return None
        changes = (Change(name, key, value, self.get(name, key)) for (name, key), value in before.items())
        return [change for change in changes if change.before != change.after]

    def forget_changes(self) -> None:
        """Discard the pending changes, so that the next `take` returns None."""
        self._before = None

    def _add_owner(self, name: str, key: str, owner: Owner) -> None:
        keys = self._owners.setdefault(name, {})
        others = keys.get(key)
        if isinstance(others, list):
            insort(others, owner)
        else:
            keys[key] = owner if others is None else sorted((others, owner))

    def _remove_owner(self, name: str, key: str, owner: Owner) -> None:
        keys = self._owners[name]
        owners = keys[key]
        if isinstance(owners, list):
            del owners[bisect_left(owners, owner)]
            if len(owners) == 1:
                keys[key] = owners.pop()
            return
        del keys[key]
        if not keys:
            del self._owners[name]
