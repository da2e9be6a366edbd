"""The short tasks: `list-backups`, `purge` and `discard`."""

import asyncio
from typing import Final

from knarr.client.resources import NODES
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import name_of
from knarr.volumes.master import binding, pods, sources
from knarr.volumes.master.checkpoints import DiscardCheckpoint, RestoreCheckpoint
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import read_inventory, read_node
from knarr.volumes.master.masters import unreachable_backups
from knarr.volumes.master.target import open_target
lazy from knarr.volumes.node.jobs.messages import RetireRequest

LISTED_BACKUPS_MAX: Final = 2000  # The result must fit into a ConfigMap.


async def list_backups(context: Context) -> None:
    """List the backups of one claim (option `claim`), or of all claims with a given prefix (option `prefix`)."""
    config, options = context.config, context.options
    if unreachable := await unreachable_backups(context.client, context.config):
        raise unreachable
    target = await asyncio.to_thread(open_target, config, False)
    if target is None:
        context.say(
            f"warning: {config.node_name} finds no backups in {config.volume_backup_dir}."
            " If you expect some, mount its disk, or correct volume-backup-dir"
        )
    claims = await asyncio.to_thread(target.claims) if target else []
    backups: list[sources.Source] = []
    problems: list[Refusal] = []
    for claim in claims:
        if claim == options["claim"] or (not options["claim"] and claim.startswith(options["prefix"])):
            context.show(f"reading the repository of {claim}")
            try:
                found = await sources.backups_of(config, claim)
            except Refusal as refusal:
                problems.append(refusal)
            else:
                backups += found.readable
                problems += filter(None, [found.damage])
    if len(backups) > LISTED_BACKUPS_MAX:
        raise Refusal(f"there are {len(backups)} backups, too many to list at once", "name a claim or a namespace")
    context.state.result = [source.saved() for source in backups]
    if problems:
        raise Refusal("\n".join(each.message for each in problems), "\n".join(each.hint for each in problems))


async def purge(context: Context) -> None:
    """Delete entries of the bin. The option `entries` lists them for each node."""
    kept = []
    for node, entries in context.options["entries"].items():
        context.show(f"deleting on node {node}")
        agent = await context.agent(node)
        await agent.purge({"entries": entries})
        left = {entry["name"] for entry in (await read_node(context.client, node, with_sizes=False))["bin"]}
        kept += [entry for entry in entries if entry in left]
        for entry in entries:
            if entry not in left:
                context.say(f"{entry} is deleted from the bin of node {node}")
    if kept:
        raise Refusal(f"a restore or a move still needs {', '.join(kept)}", "wait for it; see `knarr volume list`")


async def discard(context: Context) -> None:
    """Put a directory (options `directory` and `node`) into the bin, unless a claim has started to use it."""
    await discard_directory(
        context, context.checkpoint_as(DiscardCheckpoint), context.options["directory"], context.options["node"]
    )


async def discard_directory(
    context: Context, checkpoint: DiscardCheckpoint | RestoreCheckpoint, name: str, node_name: str
) -> None:
    node = await context.client.get(NODES, node_name)
    agent = await context.agent(name_of(node))
    entry = context.entry_id("discarded")
    if not checkpoint.is_checked:
        inventory = await read_inventory(context.client, with_sizes=False)
        if not any((item["name"], item["node"]) == (name, agent.name) for item in inventory.unclaimed):
            raise Refusal(f"{name} on node {agent.name} is gone, or a claim has it now", "see `knarr volume list`")
        checkpoint.is_checked = True
        await context.save()
    token, _ = await pods.hold(agent, name, "", "discarded")
    request: RetireRequest = {"volume": name, "claim": "", "token": token, "entry": entry, "reason": "discarded"}
    is_retired = (await agent.retire(request))["retired"]
    await agent.release({"volume": name, "claim": "", "forget": True})
    if not is_retired:
        raise Refusal(f"a pod on node {agent.name} still runs with {name}", "wait until it has stopped")
    await binding.remove_unclaimed_volume(context.client, name, node)
    context.say(f"{name} is in the bin of node {agent.name}, as {entry}")
