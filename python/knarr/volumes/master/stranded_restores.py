"""Chooses the restores of all claims of a lost host: a backup and a node for each. It changes nothing.

Each claim then gets a task of its own. A pod cannot start while one of its volumes still names the lost host, so the
pod never sees a half-restored group of claims. If the command is repeated, the plan is rebuilt from the volumes. An
already restored claim is left alone, and the rest of its group is restored to the same node and point in time.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Final

from knarr.client import node_fit
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import annotations_of, controller_uid, has_ended, is_ready, name_of
from knarr.kits.restic import ResticError
from knarr.volumes.conventions.backups import BackupResult
from knarr.volumes.conventions.bin_space import Amount
from knarr.volumes.conventions.directories import left_behind
from knarr.volumes.master import binding, copies, objects, pods, room, sources, stranded_backups
from knarr.volumes.master.agents import NodeUnreachable
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import Inventory, read_inventory, require_no_twin
from knarr.volumes.master.sources import Source
from knarr.volumes.master.tasks import Request, State, Task

PARALLEL_CLAIMS: Final = 4  # Each claim runs a restic process on this master.
EXPLAINED_NODES_MAX: Final = 3


@dataclass(frozen=True, slots=True)
class ClaimRestore:
    claim: str
    volume: Object
    backup: Source
    node: str


@dataclass(slots=True)
class StrandedRestores:
    restores: list[ClaimRestore] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


class RestoreChooser:
    """Chooses a backup and a node for each claim of a lost host.

    host: the host name of the lost node. to: the node for all claims, or "" to choose one for each group.
    """

    def __init__(self, client: HttpClient, config: Config, host: str, to: str) -> None:
        self._client = client
        self._host = host
        self._to = to
        self._reader = stranded_backups.BackupReader(config)
        self._context = Context(config, client, Task("", time.time(), Request("restore"), State(), False), "")
        self._inventory = Inventory({}, [])
        self._volumes: dict[str, Object] = {}
        self._pods: list[Object] = []
        self._planned_amounts: dict[str, Amount] = {}  # keyed by node name, like `_planned_pods`
        self._planned_pods: dict[str, list[Object]] = {}
        self._plan = StrandedRestores()

    async def choose(self, claims: Sequence[str]) -> StrandedRestores:
        """Choose the restores of these claims. Raises Refusal, ApiError."""
        self._inventory = await read_inventory(self._client, without_host=self._host)
        self._volumes = {objects.claim_of(each): each for each in self._inventory.volumes if objects.claim_of(each)}
        self._pods = [pod for pod in (await self._client.list(PODS))["items"] if not has_ended(pod)]
        backups = await self._for_each(claims, self._read_backups)
        restored = {claim for claim, volume in self._volumes.items() if self._host in left_behind(volume)} - {*claims}
        together = [{*each[0].group_claims} & {*claims, *restored} for each in backups.values()]
        sets = [*map(objects.claims_of, self._pods), *together]
        for group in objects.join_groups(claims, set(self._volumes), sets):
            own = {claim: backups[claim] for claim in group if claim in backups}
            chosen = await self._choose_backups(own, [claim for claim in group if claim in restored])
            node = await self._choose_node(group, list(chosen.values()))
            self._plan.restores += [ClaimRestore(claim, self._volumes[claim], chosen[claim], node) for claim in own]
        return self._plan

    async def _for_each[T](self, claims: Sequence[str], work: Callable[[str], Awaitable[T]]) -> dict[str, T]:
        """Run `work` for each claim. Raises one Refusal for all claims that fail."""
        turns = asyncio.Semaphore(PARALLEL_CLAIMS)
        results: dict[str, T] = {}
        problems: dict[str, str] = {}

        async def run(claim: str) -> None:
            async with turns:
                try:
                    results[claim] = await work(claim)
                except (Refusal, ResticError) as error:
                    problems[claim] = str(error).replace("\n", " ")

        await asyncio.gather(*map(run, claims))
        if problems:
            names = sorted(problems)
            hint = (
                f"nothing was changed. To go on without {'it' if len(names) == 1 else 'them'}, add --skip"
                f" {','.join(names)}. `knarr volume restore CLAIM --from ID` can then take other data"
            )
            raise Refusal("; ".join(f"{claim} cannot be restored: {problems[claim]}" for claim in names), hint)
        return results

    async def _read_backups(self, claim: str) -> list[Source]:
        found = await self._reader.candidates(self._volumes[claim])
        if not await self._reader.check(claim):
            self._plan.warnings.append(f"the backups of {claim} are large, so only a sample of their data was read")
        return found

    async def _choose_backups(self, own: dict[str, list[Source]], restored: Collection[str]) -> dict[str, Source]:
        """Choose a backup for each stranded claim of a group.

        own: the backups of the group's stranded claims. restored: the group's claims that have already left the host.
        """
        newest = {claim: backups[0] for claim, backups in own.items()}
        earlier = {claim: await self._reader.restored_from(self._volumes[claim]) for claim in restored}
        chosen = newest
        if len(own) + len(earlier) > 1:
            if found := stranded_backups.of_one_moment(own | earlier):
                chosen = {claim: found[claim] for claim in own}
            elif earlier or len({BackupResult.of(self._volumes[claim]).time for claim in own}) > 1:
                names = ", ".join(sorted([*own, *earlier]))
                self._plan.warnings.append(f"{names} belong together, but have no backups of the same moment")
        for claim, backup in chosen.items():
            if backup != newest[claim]:
                self._plan.warnings.append(
                    f"{claim} also has {newest[claim]}, but its partners have none of that moment"
                )
            if backup.note == "live":
                self._plan.warnings.append(f"{claim} changed while it was backed up, so a database may not open")
            elif backup.note == "hook":
                self._plan.warnings.append(f"{claim} was not frozen for its backup, so only its hook's dump is safe")
            for newer in sources.newer_than(backup, sources.find_local(self._inventory))[:1]:
                self._plan.warnings.append(f"{claim} also has data that may be newer than its backup: {newer}")
        return chosen

    async def _choose_node(self, group: Sequence[str], backups: Sequence[Source]) -> str:
        users = [pod for pod in self._pods if objects.claims_of(pod) & set(group)]
        names = ", ".join(each.claim for each in backups)
        refusals = []
        for name in self._candidates(group, users):
            try:
                await self._reserve(name, users, backups)
            except Refusal as refusal:
                refusals.append(refusal)
                continue
            if not self._has_capacity(name, users):
                self._plan.warnings.append(f"node {name} may lack the CPU or memory for the pods of {names}")
            self._planned_pods.setdefault(name, []).extend(users)
            return name
        if not refusals:
            raise Refusal(f"no other node is ready to take {names}", "join another host first; nothing was changed")
        reasons = "; ".join(each.message for each in refusals[:EXPLAINED_NODES_MAX])
        raise Refusal(f"{names} cannot be restored: {reasons}", f"nothing was changed; {refusals[0].hint}")

    def _candidates(self, group: Sequence[str], users: Sequence[Object]) -> list[str]:
        """The nodes that can take a group, the best first.

        The best node has enough CPU and memory, no other replica of these pods, and the fewest pods.
        """
        nodes = {objects.host_name(node): node for node in self._inventory.nodes.values()}
        for claim in group:
            host = objects.host_of(self._volumes[claim])
            if host in nodes:
                name = name_of(nodes[host])
                if self._to not in ("", name):
                    message = f"{claim} is on node {name}, and belongs together with claims of the lost host"
                    raise Refusal(message, f"use --to {name}, or leave out --to")
                return [name]
        if self._to:
            return [self._to]
        owners = set(filter(None, map(controller_uid, users)))

        def rank(name: str) -> tuple[bool, bool, int, str]:
            there = self._pods_on(name)
            has_replica = any(controller_uid(pod) in owners for pod in there)
            return not self._has_capacity(name, users), has_replica, len(there), name

        others = filter(is_ready, nodes.values())
        return sorted((name_of(node) for node in others if binding.VOLUMES_DIRECTORY in annotations_of(node)), key=rank)

    def _pods_on(self, node: str) -> list[Object]:
        return [*(pod for pod in self._pods if pod["spec"].get("nodeName") == node), *self._planned_pods.get(node, ())]

    def _has_capacity(self, node: str, users: Sequence[Object]) -> bool:
        return not node_fit.shortage(self._inventory.nodes[node], self._pods_on(node), users)

    async def _reserve(self, name: str, users: Sequence[Object], backups: Sequence[Source]) -> None:
        """Count these backups against a node's disk. Raises Refusal if the node cannot take them."""
        pods.require_fit(users, await binding.require_volume_node(self._client, name))
        if why := self._inventory.silent.get(name):
            raise Refusal(f"node {name} does not respond: {why}", f"see `knarr why node/{name}`")
        amount = self._planned_amounts.get(name, Amount())
        unclaimed = [each for each in self._inventory.unclaimed if each["node"] == name]
        try:
            await copies.require_restic(self._context, name)
            for backup in backups:
                require_no_twin(unclaimed, name, self._volumes[backup.claim])
                amount = amount.plus(await copies.measure(self._context, backup, name))
        except NodeUnreachable as error:
            raise Refusal(str(error), f"see `knarr why node/{name}`") from None
        await room.require_free(self._context, room.Need(node=name, amount=amount))
        self._planned_amounts[name] = amount
