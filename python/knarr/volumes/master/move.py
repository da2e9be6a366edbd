"""The task `move`: takes the volumes of a pod to another node.

    make room, copy --> make room, stop the pods --> copy the changes --> install on the new node      can be undone
    --> retire on the old node, if no container could start there meanwhile; if one could, begin again
    --> replace the PersistentVolumes, and the pods that wait on the old node                          must finish

Options: `node`, `accept`.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress

from knarr.client.errors import ApiError
from knarr.client.resources import NODES
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import is_ready, is_terminating, name_of
from knarr.volumes.conventions.bin_space import Amount
from knarr.volumes.master import binding, copies, objects, pods, room
from knarr.volumes.master.agents import Agent, NodeUnreachable
from knarr.volumes.master.checkpoints import MoveCheckpoint
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import read_node, require_no_twin
lazy from knarr.volumes.master.documents import SavedLineage
lazy from knarr.volumes.node.jobs.messages import InstallRequest, Measurement, RetireRequest


class Move:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._client = context.client
        self._checkpoint = context.checkpoint_as(MoveCheckpoint)
        self._claims = context.task.request.claims
        self._node = context.options["node"]

    async def run(self) -> None:
        context = self._context
        checkpoint = self._checkpoint
        if not checkpoint.old_node and not await self._prepare():
            return
        while not checkpoint.must_finish:
            old, new = await context.agent(checkpoint.old_node), await context.agent(self._node)
            if checkpoint.tokens is None and not checkpoint.is_taking_back:
                try:
                    await self._copy(old, new)
                except Refusal:
                    await self._require_claims()
                    raise
            with context.switching():
                if not checkpoint.is_taking_back and await self._install_and_retire(old, new):
                    checkpoint.must_finish = True
                    await context.save()
                else:
                    await self._revert_switch()
        for volume in checkpoint.volumes.values():
            await binding.publish(self._client, volume)
        await pods.replace_stranded(context, self._claims, self._node)
        for name, claim in self._checkpoint.claims.items():
            # A failure is harmless: the hold expires by itself, and the old node's record only makes a pod wait.
            with suppress(NodeUnreachable):
                old = await context.agent(checkpoint.old_node)
                await old.release({"volume": name, "claim": claim, "forget": True})
            context.say(
                f"{claim} is now on node {self._node}; the old directory {await self._describe_old_directory(name)}"
            )
            await context.record_event(
                claim, "Normal", "VolumeMoved", f"Moved from {checkpoint.old_node} to {self._node}"
            )

    async def undo(self) -> None:
        """Leave the volumes on their old node, and let their pods start there."""
        if not self._checkpoint.old_node:
            return
        await self._revert_switch()
        entries = [self._context.entry_id("copy", name) for name in self._checkpoint.claims]
        await (await self._context.agent(self._node)).purge({"entries": entries, "own": True})

    async def _describe_old_directory(self, name: str) -> str:
        node = self._checkpoint.old_node
        entry_id = self._context.entry_id("moved", name)
        try:
            report = await read_node(self._client, node, with_sizes=False)
        except ApiError:
            return f"went into the bin of node {node} as {entry_id}, but that node does not say whether it keeps it"
        entry = next((each for each in report["bin"] if each["name"] == entry_id), None)
        if not report["has_bin"]:
            return f"is not kept, because the bin of node {node} is switched off"
        if entry is None:
            return f"is not kept: node {node} has already deleted it from its bin"
        return f"is in the bin of node {node} as {entry_id}"

    async def _prepare(self) -> bool:
        """Prepare the move. Returns False if there is nothing to move."""
        node = await binding.require_volume_node(self._client, self._node)
        volumes = {claim: await objects.require_volume(self._client, claim) for claim in self._claims}
        away = {claim: each for claim, each in volumes.items() if objects.host_of(each) != objects.host_name(node)}
        if not away:
            self._context.say(f"{', '.join(self._claims)} is on node {self._node} already")
            return False
        claim, volume = next(iter(away.items()))
        old_node = await objects.node_of(self._client, volume)
        if old_node is None or not is_ready(old_node):
            raise objects.lost_node_error(volume, old_node, claim)
        if len(set(map(objects.host_of, away.values()))) > 1:
            raise Refusal(f"{', '.join(away)} are on different nodes", "delete their pod, and move one after the other")
        await self._require_successors_can_run(away)
        directories = (await read_node(self._client, self._node, with_sizes=False))["volumes"]
        for each in away.values():
            require_no_twin(directories, self._node, each)
        self._context.say(f"moving {', '.join(away)} from node {name_of(old_node)} to node {self._node}")
        self._checkpoint.old_node = name_of(old_node)
        self._checkpoint.claims = {name_of(each): claim for claim, each in away.items()}
        await self._context.save()
        return True

    async def _require_successors_can_run(self, claims: Collection[str]) -> None:
        node = await self._client.get(NODES, self._node)
        users = [pod for pod in await objects.pods_of(self._client, claims) if pod["spec"].get("nodeName")]
        await pods.require_replaceable(self._client, users)
        pods.require_fit(users, node)
        # A pod that is stopping may have its successor beside it, which must not count twice.
        staying = [pod for pod in users if not is_terminating(pod)]
        await pods.require_other_volumes(self._client, staying, node, claims)
        await pods.require_resources(self._client, staying, node)

    async def _require_claims(self) -> None:
        for claim in self._checkpoint.claims.values():
            if await objects.find_claim(self._client, claim) is None:
                raise Refusal(
                    f"claim {claim} was deleted during the move", f"`knarr volume restore {claim}` brings it back"
                )

    async def _copy(self, old: Agent, new: Agent) -> None:
        context = self._context
        claims = self._checkpoint.claims
        transfers = [
            copies.Transfer(context, old, new, name, claim, context.entry_id("copy", name))
            for name, claim in claims.items()
        ]
        async with copies.keeping(new, [each.entry for each in transfers]):
            first = [await transfer.measure() for transfer in transfers]
            # Check the room only once, because on a later attempt the partial copies already use some of it.
            if not self._checkpoint.is_checked:
                await self._secure_room(old, first, copied=())
                self._checkpoint.is_checked = True
            for transfer, measured in zip(transfers, first, strict=True):
                await transfer.copy(measured, is_changing=True)
            await self._secure_room(old, [await transfer.measure() for transfer in transfers], copied=first)
            await self._require_successors_can_run(list(claims.values()))  # The copy may have taken hours.
            tokens = await pods.stop_users(context, old, claims, "moved")
            for transfer, measured in zip(transfers, first, strict=True):
                await transfer.catch_up(measured["since"], held=list(claims))
            node = await self._client.get(NODES, new.name)
            lineages = await self._lineages_on(old.name)
            volumes = {name: await objects.require_volume(self._client, claim) for name, claim in claims.items()}
            if any(name_of(volume) != name for name, volume in volumes.items()):
                raise Refusal("the claim was deleted and created again during the move", "run the command again")
            self._checkpoint.volumes = {name: binding.placed_on(volume, node) for name, volume in volumes.items()}
            self._checkpoint.lineages = {name: lineages[name] for name in claims}
            self._checkpoint.tokens = tokens
            await context.save()

    async def _secure_room(self, old: Agent, sizes: Sequence[Measurement], copied: Sequence[Measurement]) -> None:
        """Make room for the copies.

        rsync writes the new version of a changed file beside the old version. So a volume that is in use needs room for
        a second copy of its largest file.
        """
        claims = self._checkpoint.claims
        twice = 0
        for (name, claim), size in zip(claims.items(), sizes, strict=True):
            if (await old.users({"volume": name, "claim": claim}))["users"]:
                twice = max(twice, size["largest"])
        growth = _total(sizes).minus(_total(copied))
        need = room.Need(
            node=self._node,
            amount=Amount(max(growth.bytes, 0) + twice, max(growth.files, 0)),
            copies=[self._context.entry_id("copy", name) for name in claims],
            advice=", or stop its pods first: while they run, its largest file needs room twice" if twice else "",
        )
        await room.secure(self._context, need)

    async def _install_and_retire(self, old: Agent, new: Agent) -> bool:
        """Install the copies on the new node, then retire the directories on the old node.

        Returns False if the old node refuses to retire a directory. The node refuses if a pod may have written to the
        directory since the last copy.
        """
        context = self._context
        tokens = self._checkpoint.tokens
        assert tokens is not None
        for name in self._checkpoint.claims:
            if not await self._install(new, name, context.entry_id("copy", name)):
                raise Refusal(f"a pod on node {new.name} uses a directory {name} there", "delete that pod")
        for name, claim in self._checkpoint.claims.items():
            entry = context.entry_id("moved", name)
            request: RetireRequest = {
                "volume": name,
                "claim": claim,
                "token": tokens[name],
                "reason": "moved",
                "entry": entry,
            }
            if not (await old.retire(request))["retired"]:
                return False
        return True

    async def _install(self, agent: Agent, name: str, entry: str) -> bool:
        context = self._context
        checkpoint = self._checkpoint
        record = binding.record_of(
            checkpoint.volumes[name], checkpoint.claims[name], context.task.id, **checkpoint.lineages[name]
        )
        request: InstallRequest = {
            "source": entry,
            "volume": name,
            "record": record,
            "replaced": context.entry_id("replaced", name),
        }
        return (await agent.install(request))["installed"]

    async def _revert_switch(self) -> None:
        """Give the old node its directories back, and turn the new node's directories back into copies."""
        context = self._context
        checkpoint = self._checkpoint
        checkpoint.is_taking_back = True
        await context.save()
        old = await context.agent(checkpoint.old_node)
        in_bin = {entry["name"] for entry in (await read_node(self._client, old.name, with_sizes=False))["bin"]}
        for name, claim in self._checkpoint.claims.items():
            if (entry := context.entry_id("moved", name)) in in_bin:
                await self._install(old, name, entry)
            await old.release({"volume": name, "claim": claim})
        if checkpoint.tokens is not None:
            await self._uninstall(await context.agent(self._node))
            checkpoint.tokens = None
        checkpoint.is_taking_back = False
        await context.save()

    async def _uninstall(self, new: Agent) -> None:
        lineages = await self._lineages_on(new.name)
        for name, claim in self._checkpoint.claims.items():
            if name in lineages and lineages[name]["series"] == self._checkpoint.lineages[name]["series"]:
                token, _ = await pods.hold(new, name, claim, "moved")
                entry = self._context.entry_id("copy", name)
                await new.retire({"volume": name, "claim": claim, "token": token, "reason": "copy", "entry": entry})
                await new.release({"volume": name, "claim": claim, "forget": True})

    async def _lineages_on(self, node: str) -> dict[str, SavedLineage]:
        volumes = (await read_node(self._client, node, with_sizes=False))["volumes"]
        return {each["name"]: {"origin": each["origin"], "series": each["series"]} for each in volumes}


def _total(sizes: Sequence[Measurement]) -> Amount:
    return Amount(sum(each["used"] for each in sizes), sum(each.get("files", 0) for each in sizes))
