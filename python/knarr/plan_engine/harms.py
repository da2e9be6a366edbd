"""The harm that a change has done to claims, volumes and the control plane. Pure functions."""

from collections.abc import Iterator, Mapping

from knarr.kits.text.wording import format_names
from knarr.plan_engine.records import Key, Node, Ref, State, Volume
from knarr.plan_engine.workloads import harm
from knarr.planning.report import Harm
from knarr.pods import Placement


def volumes_going_to_bin(before: State, after: State) -> Iterator[str]:
    for key, volume in before.volumes.items():
        current = after.volumes.get(key)
        claim = after.claims.get(volume.claim) if volume.claim else None
        is_doomed = current is None or current.is_terminating or claim is None or claim.is_terminating
        if volume.has_bin and is_doomed:
            yield key[1]


def storage_harms(before: State, after: State, bin_problems: Mapping[str, str]) -> Iterator[Harm]:
    """The harms to claims and volumes.

    bin_problems: for each volume that a recycle bin would not keep, a text that says what happens to its data.
    """
    for key, claim in before.claims.items():
        now = after.claims.get(key)
        is_gone = now is None or now.uid != claim.uid
        if (
            claim.volume
            and not (claim.is_terminating or claim.is_ephemeral)
            and (is_gone or (now and now.is_terminating))
        ):
            when = "it is deleted" if is_gone else "it is deleted as soon as no pod uses it"
            fate = bin_problems.get(claim.volume) or _fate_of_data(before.volumes.get(("", claim.volume)))
            message = f"{when}; {fate}"
            yield harm("claim-deleted", Ref("PersistentVolumeClaim", *key), message, "data")
    usable = _usable_nodes(after)
    withdrawn = {key: node for key, node in _usable_nodes(before).items() if key not in usable}
    for key, volume in before.volumes.items():
        owner = before.claims.get(volume.claim) if volume.claim else None
        if volume.is_assumed or volume.is_terminating or (owner and owner.is_ephemeral):
            continue
        ref, current = Ref("PersistentVolume", *key), after.volumes.get(key)
        of_claim = f" of the claim {'/'.join(volume.claim)}" if volume.claim else ""
        if current is None or current.is_terminating:
            fate = bin_problems.get(key[1]) or _fate_of_data(current or volume)
            yield harm("volume-deleted", ref, f"this volume{of_claim} is deleted; {fate}", "data")
        elif volume.phase == "Bound" and current.phase != "Bound":
            message = (
                f"this volume{of_claim} keeps its data, but no new claim can bind it (reclaim policy {current.policy})"
            )
            yield harm("stranded", ref, message, "data")
        elif (
            volume.phase == "Bound"
            and any(_nodes_that_reach(volume, withdrawn))
            and not any(_nodes_that_reach(volume, usable))
        ):
            nodes = format_names(sorted(_nodes_that_reach(volume, withdrawn)))
            yield harm("stranded", ref, f"this volume{of_claim} can be used only on {nodes}", "data")


def _fate_of_data(volume: Volume | None) -> str:
    if volume is None or volume.is_assumed:
        return "its data may be deleted too (the reclaim policy could not be read)"
    if volume.policy == "Retain":
        return "its data stays (reclaim policy Retain)"
    if volume.has_bin:
        return "its data goes to the node's bin for a while (reclaim policy Delete)"
    return f"its data is deleted for good (reclaim policy {volume.policy})"


def _usable_nodes(state: State) -> dict[Key, Node]:
    return {key: node for key, node in state.nodes.items() if node.state == "True" and not node.is_cordoned}


def _nodes_that_reach(volume: Volume, nodes: dict[Key, Node]) -> Iterator[str]:
    """The nodes that a volume with a node affinity can be used on."""
    if volume.affinity and nodes:
        affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": volume.affinity}}
        placement = Placement({"affinity": affinity})
        yield from (name for (_, name), node in nodes.items() if placement.selects(name, dict(node.labels)))


def lost_nodes(before: State, after: State) -> dict[Key, Node]:
    working = {key: node for key, node in before.nodes.items() if node.state == "True"}
    return {key: node for key, node in working.items() if after.node_state(key[1]) == "Unknown"}


def control_plane_harms(before: State, after: State) -> Iterator[Harm]:
    masters = [key for key, node in before.nodes.items() if node.is_master]
    left = sum(after.node_state(key[1]) == "True" for key in masters)
    for key, node in lost_nodes(before, after).items() if 2 * left <= len(masters) else ():
        if node.is_master:
            message = (
                f"{left} of {len(masters)} masters remain. If they hold the store, the API stops, and no pod moves"
            )
            if len(masters) == 1:
                message += ". The cluster's backups are lost with it, unless they are on another disk or in a bucket"
            yield harm("control-plane", Ref("Node", *key), message)
