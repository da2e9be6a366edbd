"""Prepares a restore: chooses its sources and its node. All checks that can run before the copy run here."""

import uuid
from collections.abc import Sequence
from dataclasses import dataclass

from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import is_ready, is_terminating, name_of
from knarr.volumes.conventions.bin_space import Amount
from knarr.volumes.master import binding, copies, objects, partners, pods, room
from knarr.volumes.master.agents import Agent, NodeUnreachable
from knarr.volumes.master.checkpoints import ClaimCheckpoint, RestoreCheckpoint
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import Inventory, read_inventory, require_no_twin
from knarr.volumes.master.questions import Question
from knarr.volumes.master.source_choice import SourceChoice
from knarr.volumes.master.sources import Source


@dataclass(frozen=True, slots=True)
class Part:
    """One claim of a restore."""

    claim: str
    source: Source
    checkpoint: ClaimCheckpoint
    copy_id: str
    replaced_id: str

    @property
    def volume(self) -> Object:
        assert self.checkpoint.volume is not None
        return self.checkpoint.volume

    @property
    def name(self) -> str:
        return name_of(self.volume)

    def is_renamed_on(self, node: str) -> bool:
        """Whether the source is renamed rather than copied.

        A bin entry is renamed if it is restored to its own claim on its own node. For another claim, the entry is
        copied, and so stays in the bin.
        """
        source = self.source
        return source.node == node and (
            source.kind == "directory" or (source.kind, source.claim) == ("bin", self.claim)
        )


def parts_of(context: Context) -> list[Part]:
    """The parts of a restore, one for each claim. The restore must already be prepared."""
    first = context.checkpoint_as(RestoreCheckpoint)
    plans = [first, *first.others]
    return [
        _part(context, index, Source(**checkpoint.source), checkpoint)
        for index, checkpoint in enumerate(plans)
        if checkpoint.source
    ]


def _part(context: Context, index: int, source: Source, checkpoint: ClaimCheckpoint) -> Part:
    claim = context.task.request.claims[index]
    copy_id = context.entry_id("copy", claim) if index else context.entry_id("copy")
    return Part(claim, source, checkpoint, copy_id, partners.replaced_id(context.entry_id("replaced"), index))


async def prepare(context: Context) -> None:
    """Choose the restore's sources and node. Raises Refusal, Question, ResticError, NodeUnreachable, ApiError."""
    client = context.client
    claims = context.task.request.claims
    volumes = [await _find_restorable_volume(context, claim) for claim in claims]
    await _require_namespace(context, claims[0])
    if (lost := context.options.get("lost_host")) and (volumes[0] is None or objects.host_of(volumes[0]) != lost):
        raise Refusal(f"{claims[0]} is no longer on {lost}, so it keeps its present data", "see `knarr volume list`")
    is_copy = claims[0] != context.options["of"]
    if is_copy and volumes[0] is not None:
        raise Refusal(f"claim {claims[0]} exists", "give --as a new name")
    context.show("looking for its data")
    inventory = await read_inventory(client)
    choice = SourceChoice(context, inventory)
    first = await choice.choose()
    others = [] if is_copy else await _other_sources(context, inventory, choice, first)
    checkpoint = context.checkpoint_as(RestoreCheckpoint)
    plans = [checkpoint, *(ClaimCheckpoint() for _ in others)]
    parts = [_part(context, index, source, plans[index]) for index, source in enumerate([first, *others])]
    old_nodes = [await objects.node_of(client, volume) if volume else None for volume in volumes]
    placed = next((index for index, volume in enumerate(volumes) if volume), 0)
    chosen = _choose_node(context, parts[placed], volumes[placed], old_nodes[placed], inventory)
    node = await binding.require_volume_node(client, chosen)
    if why := inventory.silent.get(chosen):  # The node's directories are unknown, so the checks below would pass.
        raise NodeUnreachable(f"node {chosen} does not list its volumes: {why}")
    for part, volume, old_node in zip(parts, volumes, old_nodes, strict=True):
        await _check_pods(context, part.claim, volume, old_node, node)
        is_adopted = volume is not None and (part.source.id, part.source.node) == (name_of(volume), chosen)
        if volume is not None and objects.host_of(volume) != objects.host_name(node) and not is_adopted:
            require_no_twin([each for each in inventory.unclaimed if each["node"] == chosen], chosen, volume)
    if not is_copy:
        choice.require_no_repetition(first)
    for warning in choice.warnings:
        context.say(f"warning: {warning}")
    await secure_room(context, parts, chosen, await _measure(context, parts, chosen))
    _announce(context, parts)
    for part in parts:
        part.checkpoint.source = part.source.saved()
        part.checkpoint.new_name = f"pvc-{uuid.uuid4()}"
    checkpoint.node = chosen
    checkpoint.others = plans[1:]
    await context.save()


async def secure_room(context: Context, parts: Sequence[Part], node: str, amount: Amount) -> None:
    """Make room for `amount` on `node`. Also check the space on the claims' old nodes, because their bins get the
    replaced data.
    """
    client = context.client
    replaced: dict[str, dict[str, str]] = {node: {}}
    for part in parts:
        volume = await objects.find_volume(client, await objects.find_claim(client, part.claim))
        old_node = await objects.node_of(client, volume) if volume else None
        if volume is not None and old_node is not None and is_ready(old_node):
            replaced.setdefault(name_of(old_node), {})[name_of(volume)] = part.claim
    own = room.Need(
        node=node,
        amount=amount,
        copies=[context.entry_id("scratch"), *(part.copy_id for part in parts)],
        sources=[part.source.id for part in parts if (part.source.kind, part.source.node) == ("bin", node)],
        keeps_sources=not any(part.is_renamed_on(node) for part in parts),
        replaced=replaced.pop(node),
    )
    # Only the new node deletes bin entries to make room. Handle that node last, so that nothing is deleted until the
    # user has answered every question.
    needs = [*(room.Need(node=name, replaced=claims) for name, claims in replaced.items()), own]
    forfeited = [name for need in needs for name in await room.secure(context, need)]
    context.checkpoint_as(RestoreCheckpoint).forfeited = sorted(forfeited)


async def _other_sources(context: Context, inventory: Inventory, choice: SourceChoice, first: Source) -> list[Source]:
    """The sources of the other claims. Raises Question unless the request names all claims.

    The request must name all claims, because that is what keeps two tasks from working on one claim at the same time.
    """
    if context.options.get("only", True):
        return []
    others = await partners.find_partners(context, inventory, choice, first)
    names = [each.claim for each in others]
    claims = [context.options["of"], *names]
    if claims != context.task.request.claims:
        message = f"{first} belongs together with data of {', '.join(names) or 'no other claim'}"
        raise Question(message, "run the command again", {"claims": claims})
    return others


async def _find_restorable_volume(context: Context, claim: str) -> Object | None:
    found = await objects.find_claim(context.client, claim)
    if found is not None:
        await binding.require_restorable(context.client, found)
    return await objects.find_volume(context.client, found)


async def _require_namespace(context: Context, claim: str) -> None:
    name, _ = objects.split_claim(claim)
    namespace = await objects.find(context.client, NAMESPACES, name)
    if namespace is not None and "deletionTimestamp" in namespace["metadata"]:
        raise Refusal(f"namespace {name} is being deleted", "wait until it is gone; the restore creates it again")


def _choose_node(
    context: Context, part: Part, volume: Object | None, old_node: Object | None, inventory: Inventory
) -> str:
    if chosen := context.options["node"]:
        return chosen
    if volume is not None and (old_node is None or not is_ready(old_node)):
        raise objects.lost_node_error(volume, old_node, part.claim)
    if old_node is not None:
        return name_of(old_node)
    source = part.source
    ready = [name for name, node in inventory.nodes.items() if is_ready(node)]
    if source.node in ready or len(ready) == 1:
        return source.node if source.node in ready else ready[0]
    raise Refusal(f"node {source.node}, which had this volume, is not ready here", "choose one with --node NAME")


async def _check_pods(
    context: Context, claim: str, volume: Object | None, old_node: Object | None, node: Object
) -> None:
    of_claim = await objects.pods_of(context.client, [claim])
    if old_node is not None and volume is not None and name_of(old_node) == name_of(node):
        uids = (await Agent(context.config, node).users({"volume": name_of(volume), "claim": claim}))["users"]
        to_delete = [pod for pod in of_claim if pod["metadata"]["uid"] in uids]
    else:
        pods.require_fit(of_claim, node)
        if is_ready(old_node):  # Otherwise the pods are down already, so they lose nothing by waiting for room.
            await pods.require_resources(context.client, [pod for pod in of_claim if not is_terminating(pod)], node)
        to_delete = [pod for pod in of_claim if pod["spec"].get("nodeName") not in (None, name_of(node))]
    if to_delete and not context.options["stop_pods"]:
        raise pods.in_use_error(claim, map(name_of, to_delete))
    if is_ready(old_node):
        await pods.require_replaceable(context.client, to_delete)


async def _measure(context: Context, parts: Sequence[Part], node: str) -> Amount:
    total = Amount()
    for part in parts:
        if not part.is_renamed_on(node):
            total = total.plus(await copies.measure(context, part.source, node))
    return total


def _announce(context: Context, parts: Sequence[Part]) -> None:
    for part in parts:
        why = "" if part is parts[0] else ", which is from the same moment"
        context.say(f"restoring {part.claim} from {part.source}{why}")
    if parts[0].source.note == "live":
        context.say("warning: files changed while this backup was made, so a database may not open")
