"""The task `restore`: gives claims the data of a backup, of an entry of the bin, or of a directory without a claim.

    make the plan --> copy the data into the node's bin --> make each claim name a volume --> stop their pods
    --> rename the copies into place --> if the node is new: retire the old directories, move the volumes

Nothing that a pod sees changes before all copies are whole. With several claims, all old directories are removed before
any new one is installed. So even if the hold expires, a pod waits, and never starts with data from two points in time.

Options: `of` (the claim whose data it is), `from`, `node`, `stop_pods`, `only`, `again`, `accept`,
`lost_host`.
"""

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from knarr.client.errors import ApiError
from knarr.client.resources import NODES
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import is_ready, name_of
from knarr.kits.text.timestamps import format_time
from knarr.volumes.conventions.backups import RESULT_ANNOTATION, BackupResult
from knarr.volumes.conventions.bin_space import Amount
from knarr.volumes.master import backup_lookup, binding, copies, objects, pods, restore_preparation, short_tasks
from knarr.volumes.master.agents import Agent, NodeUnreachable
from knarr.volumes.master.checkpoints import RestoreCheckpoint
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import read_node
from knarr.volumes.master.restore_preparation import Part
from knarr.volumes.master.results import LOOKUP_ANNOTATION, annotate
from knarr.volumes.master.source_choice import LAST_RESTORE, LastRestore
lazy from knarr.volumes.node.jobs.messages import InstallRequest, RetireRequest


class Restore:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._client = context.client
        self._checkpoint = context.checkpoint_as(RestoreCheckpoint)

    async def run(self) -> None:
        context = self._context
        checkpoint = self._checkpoint
        if checkpoint.source is None:
            await restore_preparation.prepare(context)
        parts = restore_preparation.parts_of(context)
        if not all(part.checkpoint.is_installed for part in parts):
            await self._bring_data(parts, await context.agent(checkpoint.node))
        if not checkpoint.must_finish:
            await self._retire(parts, self._on_other_nodes(parts))
        await self._publish(parts)
        for part in parts:
            context.say(f"{part.claim} is restored on node {checkpoint.node}")
            await context.record_event(part.claim, "Normal", "VolumeRestored", f"Restored from {part.source}")

    async def undo(self) -> None:
        """Let the pods start again, and delete the copies. Data that is already in place stays."""
        context = self._context
        parts = restore_preparation.parts_of(context)
        if self._checkpoint.is_committed:
            context.say("warning: some volumes may be in the bin already, so their pods wait; run the restore again")
        for part in parts:
            if part.checkpoint.volume is not None and part.checkpoint.old_node:
                with suppress(NodeUnreachable):
                    await (await context.agent(part.checkpoint.old_node)).release(
                        {"volume": part.name, "claim": part.claim}
                    )
        if parts:
            entries = [*(part.copy_id for part in parts), context.entry_id("scratch")]
            await (await context.agent(self._checkpoint.node)).purge({"entries": entries, "own": True})

    def _on_other_nodes(self, parts: Sequence[Part]) -> list[Part]:
        return [part for part in parts if part.checkpoint.old_node not in ("", self._checkpoint.node)]

    def _id_to_install(self, part: Part) -> str:
        """The entry or the directory that becomes the volume."""
        return part.source.id if part.is_renamed_on(self._checkpoint.node) else part.copy_id

    async def _bring_data(self, parts: Sequence[Part], agent: Agent) -> None:
        context = self._context
        copied = [part for part in parts if not part.is_renamed_on(agent.name)]
        entries = [self._id_to_install(part) for part in parts if part in copied or part.source.kind == "bin"]
        async with copies.keeping(agent, entries):
            for part in copied:
                if not part.checkpoint.is_copied:
                    await self._copy(part, agent)
                    part.checkpoint.is_copied = True
                    await context.save()
            # Check the space again, because the disk may have filled during the copy.
            if copied and self._checkpoint.volume is None:
                await restore_preparation.secure_room(context, parts, agent.name, Amount())
            for part in parts:
                if part.checkpoint.volume is None:
                    await self._bind(part)
            elsewhere = self._on_other_nodes(parts)
            for node, group in _group_by_old_node(elsewhere).items():
                await self._stop_pods(await context.agent(node), group)
            if len(parts) > 1:
                await self._retire(parts, [part for part in parts if part.checkpoint.old_node == agent.name])
            for part in parts:
                await self._install(parts, part, agent)

    async def _copy(self, part: Part, agent: Agent) -> None:
        context = self._context
        source = part.source
        if source.kind == "backup":
            part.checkpoint.target = await copies.fetch_backup(context, agent, source, part.claim, part.copy_id)
        else:
            sender = await context.agent(source.node)
            transfer = copies.Transfer(context, sender, agent, source.id, part.claim, part.copy_id)
            async with copies.keeping(sender, [source.id]):
                await transfer.copy(await transfer.measure(), is_changing=False)

    async def _bind(self, part: Part) -> None:
        """Decide which volume gets the data. The claim may have been created or deleted during the copy."""
        source = part.source
        node = self._checkpoint.node
        claim = await binding.ensure_claim(self._client, part.claim, source, part.checkpoint.new_name)
        volume = await objects.find_volume(self._client, claim)
        old_node = await objects.node_of(self._client, volume) if volume else None
        wanted = volume or await binding.new_volume(self._client, claim, source.details["policy"])
        part.checkpoint.volume = binding.placed_on(wanted, await self._client.get(NODES, node))
        reachable = old_node is not None and (is_ready(old_node) or name_of(old_node) == node)
        part.checkpoint.old_node = name_of(old_node) if old_node and reachable else ""
        if volume is not None and not reachable:
            binding.note_left_behind(part.volume, volume, source.time if source.kind == "backup" else 0)
        await self._context.save()

    async def _stop_pods(self, agent: Agent, parts: Sequence[Part]) -> dict[str, str]:
        """Stop the pods of these volumes. Returns the token of each volume's hold.

        A hold keeps containers from starting with a volume. All volumes are held before the first pod is deleted.
        """
        tokens = {}
        is_used = False
        for part in parts:
            tokens[part.name], users = await pods.hold(agent, part.name, part.claim, "restored")
            existing = await pods.find_users(self._context, part.claim, users)
            if existing and not self._context.options["stop_pods"]:
                raise pods.in_use_error(part.claim, map(name_of, existing))
            is_used |= bool(users)
        if is_used:
            return await pods.stop_users(self._context, agent, {part.name: part.claim for part in parts}, "restored")
        return tokens

    async def _install(self, parts: Sequence[Part], part: Part, agent: Agent) -> None:
        context = self._context
        request: InstallRequest = {
            "source": self._id_to_install(part),
            "volume": part.name,
            "record": binding.record_of(part.volume, part.claim, context.task.id, part.source.origin),
            "replaced": part.replaced_id,
        }
        while not part.checkpoint.is_installed:
            with context.switching():
                if (await agent.install(request))["installed"]:
                    part.checkpoint.is_installed = True
                    await self._save_switch(parts)
                    return
            await self._stop_pods(agent, [part])

    async def _retire(self, parts: Sequence[Part], leaving: Sequence[Part]) -> None:
        """Put the old directories of `leaving` into their bins."""
        context = self._context
        for node, group in _group_by_old_node(leaving).items():
            while pending := [part for part in group if not part.checkpoint.is_retired]:
                old = await context.agent(node)
                tokens = await self._stop_pods(old, pending)
                with context.switching():
                    if len(parts) > 1 and not self._checkpoint.is_committed:
                        self._checkpoint.is_committed = True
                        await context.save()
                    for part in pending:
                        request: RetireRequest = {
                            "volume": part.name,
                            "claim": part.claim,
                            "entry": part.replaced_id,
                            "reason": "replaced",
                            "token": tokens[part.name],
                        }
                        part.checkpoint.is_retired = (await old.retire(request))["retired"]
                    await self._save_switch(parts)

    async def _save_switch(self, parts: Sequence[Part]) -> None:
        is_installed = all(part.checkpoint.is_installed for part in parts)
        self._checkpoint.must_finish = is_installed and all(
            part.checkpoint.is_retired for part in self._on_other_nodes(parts)
        )
        await self._context.save()

    async def _publish(self, parts: Sequence[Part]) -> None:
        """Publish the restored volumes.

        The last steps need only the API, so that a lost node cannot keep the task from finishing.
        """
        context = self._context
        for part in parts:
            await binding.publish(self._client, part.volume)
            await binding.unlist_left_behind(self._client, part.volume)
        await pods.replace_stranded(context, [part.claim for part in parts], self._checkpoint.node)
        for part in parts:
            await annotate(self._client, part.name, await self._annotations(part))
        for part in parts:
            # A failure is harmless: the hold expires by itself, and `knarr volume list` shows any leftover directories.
            with suppress(NodeUnreachable, ApiError):
                await self._tidy_up(part)
                await self._report_replaced_data(part, is_alone=len(parts) == 1)
        for part in parts:
            await backup_lookup.look_up(context, part.name)

    async def _annotations(self, part: Part) -> dict[str, str | None]:
        """The annotations of a restored volume.

        They replace the last backup's result, because that backup may not match the restored data.
        """
        source = part.source
        result = BackupResult()
        lookup = None
        if (source.kind, source.claim) == ("backup", part.claim):
            result = BackupResult(format_time(source.time), source.short_id, source.note, part.checkpoint.target)
            if (earlier := BackupResult.of(part.volume)).id == result.id:
                result = replace(result, as_of=earlier.as_of)
        elif source.claim == part.claim:
            lookup = await backup_lookup.request_for(self._context, source)
        last = LastRestore(time.time(), source.id, self._context.options["from"])
        return {
            RESULT_ANNOTATION: result.text(),
            LOOKUP_ANNOTATION: lookup,
            LAST_RESTORE: last.text(),
            objects.LOST_HOST: None,
        }

    async def _tidy_up(self, part: Part) -> None:
        source = part.source
        node = self._checkpoint.node
        if part.checkpoint.old_node not in ("", node):
            old = await self._context.agent(part.checkpoint.old_node)
            await old.release({"volume": part.name, "claim": part.claim, "forget": True})
        if source.kind == "directory" and source.node != node:
            try:  # Discard the source directory, which would otherwise stay on its node as an outdated copy.
                await short_tasks.discard_directory(self._context, self._checkpoint, source.id, source.node)
            except Refusal as refusal:
                self._context.say(f"warning: {source.id} stays on node {source.node}: {refusal.message}")
        elif source.kind == "directory" and source.id != part.name:
            await binding.remove_unclaimed_volume(self._client, source.id, await self._client.get(NODES, node))

    async def _report_replaced_data(self, part: Part, is_alone: bool) -> None:
        holder = part.checkpoint.old_node or self._checkpoint.node
        what = "what it had" if is_alone else f"what {part.claim} had"
        if part.claim in self._checkpoint.forfeited:
            await (await self._context.agent(holder)).purge({"entries": [part.replaced_id]})
            self._context.say(f"{what} is not kept, as you have accepted")
            return
        entries = (await read_node(self._client, holder, with_sizes=False))["bin"]
        if any(entry["name"] == part.replaced_id for entry in entries):
            undo = f"knarr volume restore {part.claim} --from {part.replaced_id} --stop-pods"
            self._context.say(
                f"{what} is in the bin of node {holder}; to take {'this' if is_alone else 'all'} back: {undo}"
            )


def _group_by_old_node(parts: Sequence[Part]) -> dict[str, list[Part]]:
    groups: dict[str, list[Part]] = {}
    for part in parts:
        groups.setdefault(part.checkpoint.old_node, []).append(part)
    return groups
