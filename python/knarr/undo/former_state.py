"""The objects as they were before an entry, from their later changes and their live states. Pure."""

from typing import Final

from knarr.client import resources as kinds
from knarr.client.protocol import Object, Resource
from knarr.kits.objects import at, is_terminating, uid_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.undo.facts import Facts
from knarr.undo.objects import Key

_DELETION_FIELDS: Final = ("deletionTimestamp", "deletionGracePeriodSeconds")


def known_keys(facts: Facts, *resources: Resource) -> list[Key]:
    """The objects of these kinds that exist, or that have changed since the entry began."""
    wanted = {(each.group, each.plural) for each in resources}
    return [key for key in dict.fromkeys([*facts.later, *facts.live]) if (key.group, key.plural) in wanted]


def former_object(facts: Facts, key: Key) -> Object | None:
    """An object before the entry; None if it did not exist, or nothing is known.

    The result lacks the metadata of a deletion that had already begun.
    """
    changes = [each for each in facts.later.get(key, ()) if each.operation != "erase"]
    item = changes[0].before if changes else facts.live.get(key)
    if item is None or seconds_or_zero(at(item, "metadata", "creationTimestamp")) > facts.entry.time.timestamp():
        return None
    return _without_deletion_fields(item)


def former_claim(facts: Facts, key: Key) -> Object | None:
    """The claim that had this name, in its last state.

    The last state names the volume, even if the claim was bound just after the entry.
    """
    if (first := former_object(facts, key)) is None:
        return None
    states = [*(each.before for each in facts.later.get(key, ())), facts.live.get(key)]
    return _without_deletion_fields(
        next((each for each in reversed(states) if each and uid_of(each) == uid_of(first)), first)
    )


def former_volume(facts: Facts, name: str) -> Object | None:
    """The PersistentVolume that had this name, in its last state."""
    changes = facts.later.get(Key.of(kinds.PERSISTENT_VOLUMES, "", name), ())
    deleted = next((each.before for each in changes if each.operation == "delete"), None)
    return deleted or (facts.volumes or {}).get(name)


def present_object(facts: Facts, key: Key) -> Object | None:
    """The live object, unless it is being deleted."""
    live = facts.live.get(key)
    return None if is_terminating(live) else live


def _without_deletion_fields(item: Object) -> Object:
    metadata = {name: value for name, value in item["metadata"].items() if name not in _DELETION_FIELDS}
    return item | {"metadata": metadata}
