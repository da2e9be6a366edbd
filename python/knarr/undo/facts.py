"""What the planner knows about the cluster. reading.py fills it in."""

from dataclasses import dataclass, field, replace
from typing import NamedTuple

from knarr.client.history import Change, Entry, Gap
from knarr.client.protocol import Object, Resource
from knarr.kits.objects import is_terminating, uid_of
from knarr.undo import recreation
from knarr.undo.effects import Effect, own_effects, with_taken_along
from knarr.undo.finalizers import Finalization, find_finalizations
from knarr.undo.objects import Key, is_by_undo, undone_entry
from knarr.volumes.bin_forecast import BinProblem


class Listed(NamedTuple):
    """A live object of which only the metadata was read."""

    key: Key
    resource: Resource
    item: Object


class FailedList(NamedTuple):
    """A kind whose objects could not be listed."""

    resource: Resource
    namespace: str
    error: str
    is_forbidden: bool


class BinSearch(NamedTuple):
    """The outcome of the search for a deleted local volume. The first two fields are "" if its data is not found."""

    entry: str = ""  # ID@NODE
    problem: str = ""  # why the volume's node could not be asked
    # ID@NODE of a later bin entry of the claim. That entry may hold the former data: if data is restored and then
    # replaced, it returns to the bin with a new id.
    newer: str = ""


@dataclass(slots=True)
class Facts:
    entry: Entry
    only: Key | None = None  # the one object to undo, together with its cascading deletions
    is_partial: bool = False
    # Each object's changes from the entry's first change on, oldest first.
    later: dict[Key, list[Change]] = field(default_factory=dict)
    gaps: set[Gap] = field(default_factory=set)
    is_hidden: bool = False  # whether some of the entry's changes are hidden from the user
    live: dict[Key, Object | None] = field(default_factory=dict)  # without the objects that the user may not read
    outdated: set[Key] = field(default_factory=set)  # objects whose kind is served only in other versions now
    owner_keys: dict[str, Key] = field(default_factory=dict)  # the keys of the deleted objects' owners, by uid
    listed: list[Listed] = field(default_factory=list)  # possible dependents and contents
    failed_lists: list[FailedList] = field(default_factory=list)
    stale_apis: list[str] = field(default_factory=list)  # the group versions whose kinds are not known
    hidden_histories: set[Key] = field(default_factory=set)  # the objects whose later changes the user may not read
    volumes: dict[str, Object] | None = None  # all PersistentVolumes, if they matter and the user may read them
    # The result of searching the bins for each claim, except for the claims that the user may not search for.
    bins: dict[Key, BinSearch] = field(default_factory=dict)
    bin_problems: dict[str, BinProblem] = field(default_factory=dict)  # the problems of the volumes at stake, by name
    # The first revision of each entry that was undone with knarr 0.5.
    entry_starts: dict[str, int] = field(default_factory=dict)
    early_states: dict[str, Object] = field(default_factory=dict)  # custom objects before the deletion began, by uid
    late_statuses: set[str] = field(default_factory=set)  # the uids of the objects whose early state is not known
    #: For each deleted custom object whose status is a subresource: why it cannot come back with its status, or "".
    status_obstacles: dict[Key, str] = field(default_factory=dict)

    def add_changes(self, changes: list[Change]) -> None:
        added: dict[Key, dict[int, Change]] = {}
        for change in changes:
            added.setdefault(Key.of_change(change), {})[change.revision] = change
        for key, by_revision in added.items():
            known = by_revision | {each.revision: each for each in self.later.get(key, ())}
            self.later[key] = [known[revision] for revision in sorted(known)]

    def own_effects(self) -> list[Effect]:
        """The entry's direct effects, narrowed to the chosen object if the entry changed it directly.

        Otherwise all direct effects are returned, because one of them may have deleted the chosen object in a cascade.
        """
        own = own_effects(self.entry.changes)
        return [each for each in own if each.key == self.only] or own

    def effects(self) -> list[Effect]:
        own = self.own_effects()
        effects = self.all_effects()
        if self.only is None or any(each.key == self.only for each in own):
            return effects
        return [each for each in effects if each.key == self.only]

    def all_effects(self) -> list[Effect]:
        """The effects of `own_effects`, and all cascading deletions that they caused."""
        return list(map(self._as_before_deletion, with_taken_along(self.own_effects(), self._all_changes())))

    def finalizations(self) -> list[Finalization]:
        return find_finalizations(self._all_changes())

    def _all_changes(self) -> list[Change]:
        return sorted((each for changes in self.later.values() for each in changes), key=lambda each: each.revision)

    def _as_before_deletion(self, effect: Effect) -> Effect:
        """The effect with the state from before the deletion began.

        An operator's writes during a teardown are not restored.
        """
        if effect.deleted is None or (early := self.early_states.get(uid_of(effect.deleted))) is None:
            return effect
        if is_terminating(effect.deleted):
            return replace(effect, before=early)
        return replace(effect, before=effect.deleted | {"status": early.get("status")})

    def was_made_anew(self, effect: Effect) -> bool:
        """Whether the deleted object belonged to an operator, and that operator has already recreated it."""
        live = self.live.get(effect.key)
        if effect.deleted is None or live is None or is_terminating(live) or uid_of(live) == uid_of(effect.deleted):
            return False
        is_derived = all(recreation.is_derived(effect.key, each) for each in (effect.deleted, live))
        creation = self.last_change(effect.key, "create")
        return is_derived and not (creation and is_by_undo(creation))

    def others_changes(self, key: Key) -> list[Change]:
        """The later changes of an object that are not the entry's, oldest first."""
        own = (self.entry.id, self.entry.user)
        return [each for each in self.later.get(key, ()) if (each.entry, each.user) != own]

    def last_change(self, key: Key, operation: str) -> Change | None:
        """An object's last creation or deletion. For a deletion, this prefers the request that began the deletion."""
        found = [each for each in self.later.get(key, ()) if each.operation == operation]
        if operation == "delete" and found:
            same = (each for each in self.later[key] if uid_of(each.before) == uid_of(found[-1].before))
            return next((each for each in same if each.verb.startswith("delete")), found[-1])
        return found[-1] if found else None

    def is_successor(self, key: Key, former: Object) -> bool:
        """Whether the live object is `former`, or what an undo has brought back in its place."""
        uid = uid_of(self.live.get(key))
        if not uid or uid == uid_of(former):
            return bool(uid)
        creations = [each for each in self.others_changes(key) if each.operation == "create"]
        if not uid_of(former):  # After a key rotation, nothing but the name is known of a Secret.
            return all(map(is_by_undo, creations))
        for creation in reversed(creations):
            if uid_of(creation.after) not in (uid, ""):
                continue
            uid = self._recreated_uid(creation)
            if uid in (uid_of(former), ""):
                return bool(uid)
        return False

    def _recreated_uid(self, creation: Change) -> str:
        """The uid of the object that a creation has brought back, or ""."""
        if creation.recreates or not is_by_undo(creation):
            return creation.recreates or ""
        # Release 0.5 did not record the uid. Assume that the creation brought back the first object that was deleted
        # after the undone entry began.
        first = self.entry.changes[0].revision
        start = (self.entry_starts | {self.entry.id: first}).get(undone_entry(creation), 0)
        if start < first:
            return ""
        deletions = (each for each in self.later[Key.of_change(creation)] if each.operation == "delete")
        return next((uid_of(each.before) for each in deletions if start <= each.revision < creation.revision), "")
