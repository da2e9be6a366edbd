"""The Jobs and Pods that Helm runs as hooks. Pure."""

from dataclasses import replace

from knarr.client.history import Change, Entry
from knarr.client.history_commands import HelmEntry
from knarr.client.resources import JOBS, PODS
from knarr.conventions.helm import is_hook
from knarr.kits.objects import uid_of
from knarr.undo.objects import Key


def ran_hooks(entry: Entry) -> list[str]:
    """The names of the hooks that an entry has created."""
    created = (each for each in entry.changes if each.operation == "create" and _changes_a_hook(each))
    return list(dict.fromkeys(str(Key.of_change(each)) for each in created))


def without_former_hooks(entry: Entry) -> Entry:
    """An entry without the deletions of earlier hooks.

    Helm deletes an old hook before it runs the hook again. If the undo restored the old hook, that hook might rerun.
    """
    if not isinstance(entry, HelmEntry):
        return entry
    created = {uid_of(each.after) for each in entry.changes if each.operation == "create"}
    kept = (each for each in entry.changes if not _changes_a_hook(each) or uid_of(each.after or each.before) in created)
    return replace(entry, changes=tuple(kept) or entry.changes)


def _changes_a_hook(change: Change) -> bool:
    return Key.of_change(change).is_a(JOBS, PODS) and is_hook(change.after or change.before)
