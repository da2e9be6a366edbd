"""Reads what the planner needs.

The order matters while a deletion is under way: live objects are read first, and then the history. So an object that is
deleted meanwhile shows up in at least one of the two.
"""

import json
from collections.abc import Iterable
from contextlib import suppress
from datetime import timedelta
from typing import Final, Unpack

from knarr.client import resources as kinds
from knarr.client.discovery import ServedResource, discover
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, NotFound
from knarr.client.history import STALE_TEXT, Filters, History, read_changes, read_history
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.kits.objects import at, is_terminating, owners_of, resource_version_of, uid_of
from knarr.undo import recreation
from knarr.undo.effects import Effect
from knarr.undo.facts import Facts, FailedList, Listed
from knarr.undo.objects import Key, undone_entry
from knarr.undo.plan import UndoFailed
from knarr.undo.rights import Rights

_METADATA: Final = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json"
#: How long after an owner's deletion to look for its dependents in other namespaces.
_DEPENDENTS_PERIOD: Final = timedelta(hours=1)
_TEARDOWN_CHANGES_MAX: Final = 2000  # the most changes that are searched for the state of an object before its deletion
_NEVER_LISTED: Final = ("events", "leases", "controllerrevisions", "endpointslices")


async def read_current(client: HttpClient, *, limit: int | None = None, **filters: Unpack[Filters]) -> History:
    """Like `read_history`, but raises UndoFailed if the history is stale. A stale history could lack the user's last
    entry, the end of an entry, or a later conflicting change."""
    history = await read_history(client, limit=limit, **filters)
    if history.stale:
        raise UndoFailed(f"cannot undo now: {STALE_TEXT}", "run it again; if this lasts, see `knarr status`")
    return history


class Reader:
    """Fills in the facts about one entry. Its methods raise ApiError and UndoFailed."""

    def __init__(self, client: HttpClient, history: History, only: Key | None, is_partial: bool) -> None:
        self._client = client
        self.facts = Facts(history.entries[-1], only, is_partial, gaps=set(history.gaps), is_hidden=history.hidden)
        self.facts.add_changes(list(self.facts.entry.changes))
        self._after = self.facts.entry.changes[0].revision - 1
        self._served: list[ServedResource] | None = None
        self._lists: set[tuple[Resource, str]] = set()
        self._followed: set[Key | str] = set()  # the objects and the namespaces whose later changes are known

    async def read(self) -> Facts:
        facts = self.facts
        own = facts.own_effects()
        for effect in own:
            await self._get(effect.key, effect.resource)
        for effect in own:
            await self._list_dependents(effect)
        await self._follow_deletions([each for each in own if each.deleted and not _is_made_anew(each)])
        await self._follow_finalizers()
        await self._read_early_states()
        effects = [each for each in facts.effects() if each.is_edit or each.created or not _is_made_anew(each)]
        for effect in effects:
            await self._get(effect.key, effect.resource)
            await self._read_surroundings(effect)
        for key in list(facts.live):
            await self._read_object_changes(key)
        await self._read_undone_entries()
        await self._read_status_obstacles(effects)
        return facts

    async def add_details(self, keys: Iterable[Key]) -> None:
        """Also read what controllers did to these objects, so that a refusal can name the controllers."""
        for key in keys:
            await self._read_changes(**_filters(key) | {"include": "all"})

    # Live objects

    async def _get(self, key: Key, resource: Resource) -> None:
        if key in self.facts.live:
            return
        try:
            self.facts.live[key] = await self._client.get(resource, key.name, key.namespace)
        except NotFound as error:
            self.facts.live[key] = None
            served = [] if error.details else await self._resources()
            if any(key.is_a(each) and each.version != resource.version for each in served):
                self.facts.outdated.add(key)
        except Forbidden:
            return

    async def _discover(self) -> list[ServedResource]:
        if self._served is None:
            self._served, self.facts.stale_apis = await discover(self._client)
        return self._served

    async def _resources(self) -> list[Resource]:
        served = await self._discover()
        return [each.resource for each in served if each.preferred and {"list", "delete"} <= {*each.verbs}]

    async def _list_dependents(self, effect: Effect) -> None:
        """List the objects that a cascading deletion may remove, whether the entry or the undo causes the cascade."""
        key = effect.key
        is_deleted = effect.deleted and not _is_made_anew(effect)
        is_to_be_deleted = effect.created and self.facts.live.get(key)
        gets_owners = effect.is_edit and owners_of(effect.before) != owners_of(effect.after)
        if key.is_a(kinds.STATEFUL_SETS):
            await self._list(kinds.PERSISTENT_VOLUME_CLAIMS, key.namespace)
        if not (is_deleted or is_to_be_deleted or gets_owners):
            return
        for resource in await self._resources():
            if resource in (kinds.PODS, kinds.REPLICA_SETS) and not key.is_a(kinds.NAMESPACES):
                continue
            if not resource.namespaced:
                if not key.namespace:
                    await self._list(resource, "")
            elif not key.is_a(kinds.NAMESPACES):
                await self._list(resource, key.namespace)
            elif not is_deleted:
                await self._list(resource, key.name)

    async def _resources_of(self, owner: Object) -> list[Resource]:
        wanted = (owner.get("apiVersion", "").rpartition("/")[0], owner.get("kind"))
        return [each for each in await self._resources() if (each.group, each.kind) == wanted]

    async def _list(self, resource: Resource, namespace: str) -> None:
        if resource.plural in _NEVER_LISTED or self._lists & {(resource, namespace), (resource, "")}:
            return
        self._lists.add((resource, namespace))
        try:
            found = json.loads(await self._client.request("GET", resource.path(namespace), accept=_METADATA))
        except ConnectionFailed:
            raise
        except NotFound:  # The kind was just removed.
            return
        except ApiError as error:  # The user may not list this kind, or its add-on is down.
            self.facts.failed_lists.append(FailedList(resource, namespace, error.message, isinstance(error, Forbidden)))
            return
        known = {each.key for each in self.facts.listed}
        for item in found.get("items") or ():
            key = Key.of(resource, item["metadata"].get("namespace", ""), item["metadata"]["name"])
            if key not in known:
                self.facts.listed.append(Listed(key, resource, item))

    async def _read_surroundings(self, effect: Effect) -> None:
        """Read a deleted object's namespace. Also read an object's former owners, if the undo may restore them."""
        key = effect.key
        if effect.deleted and key.namespace:
            await self._get(Key.of(kinds.NAMESPACES, "", key.namespace), kinds.NAMESPACES)
        kept = owners_of(effect.after) if effect.is_edit else []
        owners = owners_of(effect.before)
        for owner in owners if owners != kept else ():
            for resource in await self._resources_of(owner):
                owner_key = Key.of(resource, key.namespace if resource.namespaced else "", owner["name"])
                self.facts.owner_keys[owner["uid"]] = owner_key
                await self._get(owner_key, resource)

    # The history

    async def _read_changes(self, **filters: Unpack[Filters]) -> bool:
        """Read changes, without those that are hidden from the user. Returns False if all of them are."""
        wanted: Filters = {"include": "lasting", "after": self._after, "secrets": True, **filters}
        try:
            history = await read_current(self._client, **wanted)
        except Forbidden:
            return False
        self.facts.add_changes([change for entry in history.entries for change in entry.changes])
        self.facts.gaps.update(history.gaps)
        return True

    async def _read_object_changes(self, key: Key) -> None:
        if not self._followed & {key, key.namespace}:
            self._followed.add(key)
            if not await self._read_changes(**_filters(key)):
                self.facts.hidden_histories.add(key)

    async def _follow_namespace(self, name: str) -> None:
        if name and name not in self._followed and await self._read_changes(namespace=name):
            self._followed.add(name)

    async def _follow_deletions(self, deleted: list[Effect]) -> None:
        for effect in deleted:
            await self._follow_namespace(effect.key.name if effect.key.is_a(kinds.NAMESPACES) else effect.key.namespace)
        global_keys = [each.key for each in deleted if not each.key.namespace]
        ends = []
        for key in global_keys:
            await self._read_object_changes(key)
            ends += [each.time for each in self.facts.later[key] if each.operation == "delete"][:1]
        if ends:
            await self._read_changes(until=max(ends) + _DEPENDENTS_PERIOD)

    async def _follow_finalizers(self) -> None:
        """Read the deletions that operators made for their finalizers, in any namespace, and the resulting cascades."""
        facts = self.facts
        covered = range(0)  # the revisions that were read last
        seen: set[int] = set()
        while found := [each for each in facts.finalizations() if each.removal.revision not in seen]:
            known = {uid_of(each.deleted) for each in facts.all_effects()}
            if not (ours := [each for each in found if each.uid in known]):
                return
            seen.update(each.removal.revision for each in ours)
            after = max(self._after, min(each.after for each in ours))
            before = max(each.removal.revision for each in ours)
            if after not in covered or before not in covered:
                covered = range(after, before + 1)
                await self._read_changes(after=after, before=before)
            # If the last known change of an object shows it as terminating, read its remaining changes too. They are
            # needed to tell which dependents belong to that object.
            for key in [key for key, changes in facts.later.items() if is_terminating(changes[-1].after)]:
                await self._read_object_changes(key)
            deleted = [each for each in facts.all_effects() if each.deleted and not _is_made_anew(each)]
            added = [each for each in deleted if uid_of(each.deleted) not in known]
            for effect in added:
                await self._list_dependents(effect)
            await self._follow_deletions(added)

    async def _read_undone_entries(self) -> None:
        facts = self.facts
        creations = (each for changes in facts.later.values() for each in changes if each.operation == "create")
        for entry in {undone_entry(each) for each in creations if not each.recreates} - {"", facts.entry.id}:
            if changes := await read_changes(self._client, entry=entry, include="lasting"):
                facts.entry_starts[entry] = changes[-1].revision

    # The status of custom objects

    async def _read_early_states(self) -> None:
        """Find the states that deleted custom objects had before the entry's first deletion."""
        facts = self.facts
        if not any(key.is_custom for key in facts.later):
            return
        deleted = [each for each in facts.effects() if each.deleted and each.key.is_custom]
        start = min((each.revision for each in facts.own_effects() if each.deleted), default=self._after + 1)
        changed: dict[tuple[Resource, str], list[Effect]] = {}
        for effect in deleted:
            if effect.is_taken_along and resource_version_of(effect.deleted or {}) > start:
                changed.setdefault((effect.resource, effect.key.namespace), []).append(effect)
            elif is_terminating(effect.deleted):
                await self._read_state_before_deletion(effect)
        for effects in changed.values():
            filters = _filters(effects[0].key) | {"name": "", "after": start}
            await self._read_first_states(effects, filters | {"before": max(each.revision for each in effects) + 1})

    async def _read_first_states(self, effects: list[Effect], filters: Filters) -> None:
        with suppress(Forbidden):
            changes = await read_changes(self._client, **filters | {"include": "all"})
            firsts = {uid_of(each.before or each.after): each for each in changes}  # The changes come newest first.
            for effect in effects:
                uid = uid_of(effect.deleted)
                if (state := firsts[uid].before if uid in firsts else None) is None:
                    continue  # The object was created during the deletion.
                self.facts.early_states[uid] = state
                if resource_version_of(state) > filters["after"]:  # The earlier changes have expired from the history.
                    self.facts.late_statuses.add(uid)

    async def _read_state_before_deletion(self, effect: Effect) -> None:
        """Find an object's last state before it became terminating, if an earlier entry began its deletion."""
        uid = uid_of(effect.deleted)
        self.facts.late_statuses.add(uid)
        with suppress(Forbidden):
            filters = _filters(effect.key) | {"include": "all", "before": effect.revision}
            for change in await read_changes(self._client, limit=_TEARDOWN_CHANGES_MAX, **filters):
                if change.before and uid_of(change.before) == uid and not is_terminating(change.before):
                    self.facts.early_states[uid] = change.before
                    self.facts.late_statuses.discard(uid)
                    return

    async def _read_status_obstacles(self, effects: list[Effect]) -> None:
        facts = self.facts
        rights = Rights(self._client)
        definitions = {each.key: each.deleted for each in effects if each.key.is_a(kinds.CUSTOM_RESOURCE_DEFINITIONS)}
        for effect in (each for each in effects if each.key.is_custom and at(each.deleted, "status")):
            key = effect.key
            definition = definitions.get(Key.of(kinds.CUSTOM_RESOURCE_DEFINITIONS, "", key.group_resource))
            if not await self._has_status_subresource(effect.resource, definition):
                continue
            problem = await rights.missing_right("update", effect.resource, key.namespace, key.name, "status")
            facts.status_obstacles[key] = problem

    async def _has_status_subresource(self, resource: Resource, deleted_definition: Object | None) -> bool:
        for each in await self._discover():
            if (each.resource.api_version, each.resource.plural) == (resource.api_version, resource.plural):
                return "status" in each.subresources
        versions = at(deleted_definition, "spec", "versions") or ()
        return any(
            at(each, "subresources", "status") is not None for each in versions if each["name"] == resource.version
        )


def _filters(key: Key) -> Filters:
    return {"group": key.group, "resource": key.plural, "namespace": key.namespace, "name": key.name}


def _is_made_anew(effect: Effect) -> bool:
    item = effect.before or {}
    return recreation.is_automatic(effect.key, item) or recreation.is_made_anew(effect.key, item)
