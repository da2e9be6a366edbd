"""The synced settings: changing one on any master changes it on all hosts.

Each value carries the time of its change. The later value wins in every merge: in config.json, in this host's copy of
the cluster's values, and in the store. So no restart and no lost copy brings an earlier value back.
"""

import dataclasses
import json
import os
import time
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from knarr.cluster.paths import Paths, write_private
from knarr.cluster.settings.host_config import DEFAULTS, FOLLOWED, SYNCED, Config
from knarr.kits.system.paths import read_if_present, short_id

MASTER_PARTS: Final = ("local-path", "metrics", "history")  # Agents work the same without these parts.
LABEL: Final = "knarr.dev/settings"
"""A Node's label with the `fingerprint` of the values that its agent runs with."""
_POOL: Final = "load_balancer_pool"
_POOL_WITH_IPV6: Final = "load_balancer_pool_with_ipv6"
"""A stored document has the pool twice if it has IPv6 addresses: whole under this name, and without them."""


class Change(NamedTuple):
    time_ms: int
    value: str  # JSON


Changes = dict[str, Change]
"""The latest change of each field. A field that was never set has none."""


def changes_in(values: Mapping[str, Any]) -> Changes:
    """The changes in a host's settings, which are given by field."""
    times = (each.partition("=") for each in values.get("changed_at", ()))
    return {
        name: Change(int(when), json.dumps(values[name]))
        for name, _, when in times
        if name in values and when.isdecimal()
    }


def as_fields(changes: Changes) -> dict[str, Any]:
    """The inverse of `changes_in`. It skips fields that only later releases know."""
    known = {name: change for name, change in sorted(changes.items()) if name in FOLLOWED}
    times = [f"{name}={change.time_ms}" for name, change in known.items()]
    return {name: json.loads(change.value) for name, change in known.items()} | {"changed_at": times}


def merge(ours: Changes, theirs: Changes) -> Changes:
    return ours | {name: max(change, ours.get(name, change)) for name, change in theirs.items()}


def encode(changes: Changes) -> str:
    fields = {name: {"time": each.time_ms, "value": json.loads(each.value)} for name, each in changes.items()}
    if _POOL in fields and (ipv6 := [each for each in fields[_POOL]["value"] if ":" in each]):
        fields[_POOL_WITH_IPV6] = dict(fields[_POOL])
        fields[_POOL]["value"] = [each for each in fields[_POOL]["value"] if each not in ipv6]
    return json.dumps(fields, sort_keys=True)


def decode(document: str | bytes) -> Changes:
    """The changes in a document; none if it is damaged."""
    try:
        fields = json.loads(document)
        usable = {name: each for name, each in fields.items() if _has_right_type(name, each["value"])}
        changes = {name: Change(int(each["time"]), json.dumps(each["value"])) for name, each in usable.items()}
    except ValueError, TypeError, KeyError, AttributeError, OverflowError:
        return {}
    whole = changes.pop(_POOL_WITH_IPV6, None)
    # The pool has two entries: one with IPv6 addresses and one without. If their times differ, release 0.4 has changed
    # the entry without IPv6, so the entry with IPv6 is outdated.
    if whole and _POOL in changes and whole.time_ms == changes[_POOL].time_ms:
        changes[_POOL] = whole
    return changes


def _has_right_type(name: str, value: Any) -> bool:
    name = _POOL if name == _POOL_WITH_IPV6 else name
    if name not in FOLLOWED:
        return True
    if isinstance(DEFAULTS[name], tuple):
        return isinstance(value, list) and all(isinstance(each, str) for each in value)
    return type(value) is type(DEFAULTS[name])


def read_copy(paths: Paths) -> Changes:
    try:
        return decode(text) if (text := read_if_present(paths.synced_settings)) else {}
    except OSError:
        return {}


def save_copy(config: Config) -> None:
    """Add the changes in `config` to this host's copy. Raises OSError."""
    saved = read_copy(config.paths)
    if (changes := merge(saved, changes_in(config.shared()))) != saved:
        write_private(config.paths.synced_settings, encode(changes).encode())


def changed_since(saved: Mapping[str, Any], path: str) -> set[str]:
    """The synced fields that were changed after the file at `path` was last edited."""
    edited_ms, now_ms = (os.stat(path).st_ctime + 1) * 1000, time.time() * 1000  # File times may be rounded.
    return {name for name, change in changes_in(saved).items() if edited_ms < change.time_ms <= now_ms}


def current_shared(config: Config) -> dict[str, Any]:
    """`config.shared()` with the changes that this host has saved since `config` was loaded."""
    return config.shared() | as_fields(merge(changes_in(config.shared()), read_copy(config.paths)))


def mark_changed(config: Config, names: Iterable[str]) -> Config:
    """Make these fields' values the latest ones, even if another master's clock is ahead."""
    changes, now = changes_in(config.shared()), time.time_ns() // 10**6
    for name in names:
        earliest = changes[name].time_ms + 1 if name in changes else 0
        changes[name] = Change(max(now, earliest), json.dumps(getattr(config, name)))
    return dataclasses.replace(config, changed_at=tuple(as_fields(changes)["changed_at"]))


def values_of(config: Config) -> dict[str, Any]:
    return {name: getattr(config, name) for name in SYNCED}


def agent_values(config: Config) -> dict[str, Any]:
    return values_of(config) | {"disable": tuple(part for part in config.disable if part not in MASTER_PARTS)}


def fingerprint(config: Config) -> str:
    """A hash of the values that differ from their defaults; "" if none does."""
    chosen = {name: value for name, value in values_of(config).items() if value != DEFAULTS[name]}
    return short_id(json.dumps(chosen, sort_keys=True)) if chosen else ""
