"""Reads what an undo depends on besides its entry's own changes: claims and their data, limits, and erased objects.

This module adds to the facts of reading.py, in the same order: live objects before their history, tasks before volumes,
and volumes before the bin. Each kind is read with one list, however many objects it has.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, Literal, Unpack

from knarr.client import resources as kinds
from knarr.client.discovery import discover
from knarr.client.errors import Forbidden, NotFound
from knarr.client.history import Change, Filters
from knarr.client.http import HttpClient
from knarr.client.pages import list_objects
from knarr.client.protocol import Object, Resource
from knarr.kits.objects import is_terminating, name_of, namespace_of, owners_of
from knarr.undo import limits, volumes
from knarr.undo.bin import Bins, requested_source, running_restores
from knarr.undo.completeness import erasures
from knarr.undo.effects import Effect, own_effects
from knarr.undo.facts import BinSearch, Facts, FailedList
from knarr.undo.former_state import known_keys
from knarr.undo.needed_data import (
    WORKLOADS,
    find_needs,
    may_have_operator,
    may_need_data,
    operated_workloads,
)
from knarr.undo.objects import Key
from knarr.undo.reading import read_current
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.conventions.backups import is_local_path

_CLAIMS: Final = kinds.PERSISTENT_VOLUME_CLAIMS


async def list_by_key(client: HttpClient, resource: Resource, namespace: str, selector: str = "") -> dict[Key, Object]:
    """The objects of a kind, each with its `apiVersion` and `kind`. Raises ApiError."""
    identity = {"apiVersion": resource.api_version, "kind": resource.kind}
    found = list_objects(client, resource, namespace, label_selector=selector)
    return {Key.of(resource, namespace_of(each), name_of(each)): identity | each async for each in found}


async def read_surroundings(client: HttpClient, facts: Facts) -> None:
    """Read the claims, limits and erasures. Raises ApiError and UndoFailed."""
    reader = _Reader(client, facts)
    effects = facts.effects()
    await reader.read_erasures(effects)
    await reader.read_limits(effects)
    await reader.read_claims(effects)
    await reader.read_volumes(facts.effects())


class _Reader:
    def __init__(self, client: HttpClient, facts: Facts) -> None:
        self._client = client
        self._facts = facts
        self._lists: set[tuple[Resource, str]] = set()

    async def _changes(self, **filters: Unpack[Filters]) -> list[Change]:
        """The changes since the entry began, without those that the user may not read."""
        wanted: Filters = {"include": "lasting", "after": self._facts.entry.changes[0].revision - 1, **filters}
        try:
            history = await read_current(self._client, **wanted)
        except Forbidden:
            return []
        return [change for entry in history.entries for change in entry.changes]

    async def _read_kind(
        self, resource: Resource, namespace: str, include: Literal["lasting", "all"] = "lasting"
    ) -> None:
        """Add the objects of a kind and their changes."""
        if (resource, namespace) in self._lists:
            return
        self._lists.add((resource, namespace))
        facts = self._facts
        try:
            found = await list_by_key(self._client, resource, namespace)
        except NotFound:
            return
        except Forbidden as error:
            facts.failed_lists.append(FailedList(resource, namespace, error.message, is_forbidden=True))
            return
        place = namespace or None
        changes = await self._changes(group=resource.group, resource=resource.plural, namespace=place, include=include)
        facts.add_changes(changes)
        for key in (*found, *known_keys(facts, resource)):
            if namespace in ("", key.namespace):
                facts.live.setdefault(key, found.get(key))

    async def read_erasures(self, effects: Sequence[Effect]) -> None:
        """Read the erasures that concern these effects.

        Namespaces in which the entry has deleted something are skipped, because reading.py has read all their changes.
        """
        facts = self._facts
        followed = {each.key.namespace for each in effects if each.deleted} - {""}
        namespaces = {each.key.namespace for each in effects}
        places: list[Filters] = [{"namespace": name} for name in sorted(namespaces - followed)]
        for effect in effects:
            if effect.deleted and effect.key.is_a(kinds.CUSTOM_RESOURCE_DEFINITIONS):
                plural, _, group = effect.key.name.partition(".")
                places.append({"group": group, "resource": plural})
        for place in places:
            changes = await self._changes(**place)
            erased = {Key.of_change(each) for each in changes if each.operation == "erase"}
            newest = {Key.of_change(each): each for each in sorted(changes, key=lambda each: each.revision)}
            facts.add_changes([newest[key] for key in erased if newest[key].operation == "erase"])
        if keys := [key for key in map(Key.of_change, erasures(facts)) if key not in facts.live]:
            served, _ = await discover(self._client)
            for resource in (each.resource for each in served if each.preferred):
                for key in (each for each in keys if each.is_a(resource)):
                    await self._get(key, resource)

    async def _get(self, key: Key, resource: Resource) -> None:
        if key not in self._facts.live:
            try:
                self._facts.live[key] = await self._client.get(resource, key.name, key.namespace)
            except NotFound:
                self._facts.live[key] = None
            except Forbidden:
                return

    async def read_limits(self, effects: Sequence[Effect]) -> None:
        facts = self._facts
        granting = {each.key.namespace for each in effects if each.before and each.key.is_a(*limits.GRANTS)}
        for resource in limits.LIMITS if granting else ():
            for namespace in sorted(granting - {""}) if resource.namespaced else [""]:
                await self._read_kind(resource, namespace)
        if facts.only is not None:  # reading.py has left out the entry's other objects.
            granting |= {facts.only.namespace}
            for effect in own_effects(facts.entry.changes):
                if limits.is_limit(effect.key) or effect.key.is_a(*limits.BINDINGS):
                    await self._follow(effect.key, effect.resource)
            if facts.only.namespace:
                await self._read_kind(kinds.NETWORK_POLICIES, facts.only.namespace)
        for namespace in sorted(granting - {""}):
            await self._follow(Key.of(kinds.NAMESPACES, "", namespace), kinds.NAMESPACES)
        for effect in (each for each in effects if each.before and each.key.is_a(*limits.BINDINGS)):
            await self._follow(*limits.role_of(effect.key, effect.before))
        if any(limits.is_limit(each.key) for each in effects):
            for namespace in sorted(limits.granted_namespaces(own_effects(facts.entry.changes))):
                await self._read_kind(kinds.ROLE_BINDINGS, namespace)

    async def _follow(self, key: Key, resource: Resource) -> None:
        if key not in self._facts.live:
            await self._get(key, resource)
            changes = await self._changes(group=key.group, resource=key.plural, namespace=key.namespace, name=key.name)
            self._facts.add_changes(changes)

    async def read_claims(self, effects: Sequence[Effect]) -> None:
        """For each object that may start pods on a claim, read the claims and workloads in the object's namespace."""
        facts = self._facts
        users = list(filter(may_need_data, effects))
        for effect in users:
            # Include controllers' writes: their creations show which claim had a given name at the time of the entry.
            await self._read_kind(_CLAIMS, effect.key.namespace, include="all")
        doomed = {key.namespace for key in known_keys(facts, _CLAIMS) if is_terminating(facts.live.get(key))}
        operated = {each.key.namespace for each in users if may_have_operator(each)}
        for namespace in sorted(operated | (doomed if users else set())):
            for resource in WORKLOADS:
                await self._read_kind(resource, namespace)
        # Read all changes of the operators' workloads. The filter `lasting` would leave out an operator's writes to its
        # own objects, because they count as controller writes.
        for key in (key for owned in operated_workloads(facts, users).values() for key in owned):
            place: Filters = {"group": key.group, "resource": key.plural, "namespace": key.namespace, "name": key.name}
            facts.add_changes(await self._changes(**place | {"include": "all"}))

    async def read_volumes(self, effects: Sequence[Effect]) -> None:
        facts = self._facts
        claims = {need.claim: need.former for need in find_needs(facts, effects)}
        self._find_owners(claims)
        claims |= {each.key: each.deleted for each in effects if each.deleted and each.key.is_a(_CLAIMS)}
        keys = [each.key for each in effects] + [each.key for each in facts.listed]
        keys += known_keys(facts, _CLAIMS) if any(map(may_have_operator, effects)) else []
        if not claims and not any(key.is_a(_CLAIMS, kinds.NAMESPACES) for key in keys):
            return
        tasks: dict[str, Object] | None = None
        with suppress(Forbidden):
            tasks = await running_restores(self._client)
        try:
            found = await list_by_key(self._client, kinds.PERSISTENT_VOLUMES, "")
        except Forbidden:
            return
        facts.volumes = {key.name: volume for key, volume in found.items()}
        wanted = {key: volumes.volume_key(claim) for key, claim in claims.items()}
        if wanted:
            changes = await self._changes(resource=kinds.PERSISTENT_VOLUMES.plural, namespace="")
            names = {each.name for each in wanted.values()}
            facts.add_changes([each for each in changes if each.name in names and not each.group])
        if tasks is not None:
            await self._search_bins([(key, each) for key, each in wanted.items() if each.name], tasks)
            if any(facts.live.get(key) and volumes.volume_key(facts.live[key] or {}) != wanted[key] for key in wanted):
                await self._read_restores()

    def _find_owners(self, claims: dict[Key, Object]) -> None:
        """Find the owners of needed claims.

        A restored claim gets an owner back only if the undo has read that owner, such as a StatefulSet or a custom
        object.
        """
        known = {(key.kind, key.namespace, key.name): key for key in self._facts.live} if claims else {}
        for claim, former in claims.items():
            for owner in owners_of(former):
                for namespace in (claim.namespace, ""):
                    if key := known.get((owner["kind"], namespace, owner["name"])):
                        self._facts.owner_keys.setdefault(owner["uid"], key)

    async def _search_bins(self, claims: Iterable[tuple[Key, Key]], tasks: dict[str, Object]) -> None:
        """Search the nodes' bins. claims: each claim with its former volume. tasks: the running restores."""
        facts = self._facts
        bins = Bins(self._client)
        for claim, key in claims:
            if key.name in (facts.volumes or {}):
                continue
            volume = volumes.last_state(facts, key)
            if task := tasks.get(claim.full_name):
                facts.bins[claim] = BinSearch(requested_source(task))
            elif volume is None or is_local_path(volume):
                ends = (each.time for each in facts.later.get(claim, ()) if each.operation == "delete")
                deleted = next(ends, facts.entry.time).timestamp()
                with suppress(Forbidden):
                    facts.bins[claim] = await bins.search(claim, key.name, volume, deleted)

    async def _read_restores(self) -> None:
        """Read the restore tasks. A restore may have put the former data into a claim's new volume."""
        selector = f"{volume_tasks.LABEL}=restore"
        self._facts.live |= await list_by_key(self._client, kinds.CONFIG_MAPS, volume_tasks.NAMESPACE, selector)
        changes = await self._changes(namespace=volume_tasks.NAMESPACE, label_selector=selector)
        self._facts.add_changes(changes)
