"""An upgrade that is not finished: this build supports a higher feature level than the cluster uses.

Until `finish` raises the level, nothing is stored that the previous release cannot read. The leader finishes the
upgrade by itself after a countdown (cluster/roles/upgrade_countdown.py). The countdown is kept in a ConfigMap, which
every release can read.
"""

import json
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Final, TypedDict

from knarr import _core
from knarr.apiserver.local import ANY_REVISION, Local, list_master_nodes
from knarr.errors import Conflict, NotFound, StatusError
from knarr.kits.text.wording import format_names

HOLD_SECONDS: Final = 3 * 24 * 3600
RESERVED_NAMES_LEVEL: Final = 7
"""From this level on, an OIDC provider cannot give names that begin with `system:`."""
_NAMESPACE, _NAME, _KEY = "kube-system", "knarr-upgrade", "countdown"
_ADDRESS: Final = ("", "v1", "configmaps", _NAMESPACE, _NAME)
#: The features that each level gives users. The levels that are not listed hold nothing back.
_FEATURES: Final = {
    5: ("the encryption of Secrets", "the rotation of keys", "the masters' own CA"),
    7: ("longer intervals of the nodes' Leases", "the rejection of OIDC tokens with system: names"),
}


class Upgrade(TypedDict):
    level: int  # the feature level that the cluster uses
    nextLevel: int
    heldBack: list[str]
    olderMasters: list[str]
    absentMasters: list[str]
    secondsLeft: int  # The countdown runs only while `olderMasters` and `absentMasters` are empty.


@dataclass(slots=True)
class Countdown:
    level: int  # the feature level that the countdown leads to
    seconds: int = 0  # how long all masters have supported that level
    term: int = 0  # the last Raft term whose leader supported that level
    installations: dict[str, str] = field(default_factory=dict)  # each master's `GroupRecord.installation`


def is_held(store: _core.Store) -> bool:
    """Whether the feature level is held back. Level 0 marks a new store, whose level is raised without delay."""
    return bool(0 < store.standing()["level"] < _core.FEATURE_LEVEL)


def describe(store: _core.Store, local: Local) -> Upgrade:
    """The state of an unfinished upgrade. Raises StatusError."""
    standing = store.standing()
    levels = {each["name"]: each["level"] for each in store.members()[1]}
    if "applied" not in standing:  # etcd lists only the masters that run.
        levels = {node["metadata"]["name"]: None for node in list_master_nodes(local, ANY_REVISION)} | levels
    return {
        "level": standing["level"],
        "nextLevel": _core.FEATURE_LEVEL,
        "heldBack": [each for level, features in _FEATURES.items() if level > standing["level"] for each in features],
        "olderMasters": sorted(name for name, level in levels.items() if level and level < _core.FEATURE_LEVEL),
        "absentMasters": sorted(name for name, level in levels.items() if not level),
        "secondsLeft": max(HOLD_SECONDS - read_countdown(local)[0].seconds, 0),
    }


def finish(store: _core.Store, local: Local) -> None:
    """Raise the feature level to that of this build. Raises StatusError."""
    upgrade = describe(store, local)
    if upgrade["olderMasters"]:
        raise Conflict(f"an older release still runs on {format_names(upgrade['olderMasters'])}")
    if upgrade["absentMasters"]:
        raise Conflict(f"not all masters are running: missing {format_names(upgrade['absentMasters'])}")
    try:
        store.finish_upgrade()
    except OSError as error:
        raise StatusError.unavailable(f"the feature level may or may not have risen: {error}") from None
    if is_held(store):
        raise Conflict("the masters have just changed")
    with suppress(StatusError):  # A leftover countdown is harmless, because a later upgrade ignores it.
        delete_countdown(local)


def read_countdown(local: Local) -> tuple[Countdown, str]:
    """Returns the countdown to this build's level, and the ConfigMap's resourceVersion ("" without a ConfigMap).

    The countdown begins anew if it is missing, damaged, or leads to another level. Raises StatusError.
    """
    try:
        stored = local.request("get", *_ADDRESS, query=ANY_REVISION)
    except NotFound:
        return Countdown(_core.FEATURE_LEVEL), ""
    version = stored["metadata"]["resourceVersion"]
    with suppress(KeyError, ValueError):
        match json.loads(stored["data"][_KEY]):
            case {"level": _core.FEATURE_LEVEL, "seconds": int(seconds), "term": int(term), "installations": dict(ids)}:
                return Countdown(_core.FEATURE_LEVEL, seconds, term, ids), version
    return Countdown(_core.FEATURE_LEVEL), version


def write_countdown(local: Local, countdown: Countdown, version: str) -> None:
    """Save the countdown. Raises StatusError, also if the ConfigMap no longer has this resourceVersion."""
    metadata = {"namespace": _NAMESPACE, "name": _NAME, "resourceVersion": version}
    data = {_KEY: json.dumps(asdict(countdown))}
    write = local.update if version else local.create
    write({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})


def delete_countdown(local: Local) -> None:
    """Delete the countdown's ConfigMap. Raises StatusError."""
    with suppress(NotFound):
        local.request("delete", *_ADDRESS)
