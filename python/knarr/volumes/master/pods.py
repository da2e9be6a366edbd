"""Stops the pods that use given volumes, and keeps the replacement pods from starting."""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from knarr.client import node_fit
from knarr.client.errors import Conflict, NotFound
from knarr.client.protocol import Client, Object, Preconditions
from knarr.client.resources import NODES, PODS
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import find_controller, is_ready, is_terminating, name_of
from knarr.pods import Placement
from knarr.volumes.master import objects
from knarr.volumes.master.agents import Agent
from knarr.volumes.master.context import Context

POLL_SECONDS: Final = 0.25


async def require_replaceable(client: Client, pods: Iterable[Object]) -> None:
    """Raises Refusal if one of these pods has no controller to replace it, or uses a claim that is being deleted."""
    for pod in pods:
        metadata = pod["metadata"]
        name, namespace = metadata["name"], metadata["namespace"]
        if "deletionTimestamp" in metadata:
            continue
        if find_controller(metadata.get("ownerReferences")) is None:
            hint = f"run `knarr delete pod {name} -n {namespace}`, and create it again afterwards"
            raise Refusal(f"pod {name} uses the claim, and has no controller that would replace it", hint)
        for claim in sorted(objects.claims_of(pod)):
            if (found := await objects.find_claim(client, claim)) is not None and is_terminating(found):
                hint = f"`knarr why pvc/{name_of(found)} -n {namespace}` shows how to keep its data"
                raise Refusal(f"claim {claim} is being deleted, and would go as soon as pod {name} stops", hint)


def require_fit(pods: Iterable[Object], node: Object) -> None:
    """Raises Refusal if the successors of these pods could never run on the node."""
    name, spec = name_of(node), node["spec"]
    if spec.get("unschedulable"):
        raise Refusal(f"node {name} is cordoned", f"choose another node, or run `knarr uncordon {name}`")
    for pod in pods:
        placement, shown = Placement(pod["spec"]), f"pod {name_of(pod)}"
        if not placement.selects(name, node["metadata"].get("labels")):
            raise Refusal(f"{shown} cannot run on node {name}", "change its node selector or affinity first")
        if not placement.tolerates(spec.get("taints"), "NoSchedule", "NoExecute"):
            raise Refusal(f"{shown} does not tolerate the taints of node {name}", "choose another node")


async def require_resources(client: Client, pods: Sequence[Object], node: Object) -> None:
    """Raises Refusal if the node lacks the free resources for the successors of these pods. Also raises ApiError."""
    arriving = [pod for pod in pods if pod["spec"].get("nodeName") != name_of(node)]
    if lacking := node_fit.shortage(node, await node_fit.pods_on(client, name_of(node)), arriving):
        hint = "make room there, or choose another node. To transfer the data anyway, scale the workload to zero first"
        raise Refusal(f"node {name_of(node)} lacks {lacking} for pod {', '.join(map(name_of, arriving))}", hint)


async def require_other_volumes(client: Client, pods: Iterable[Object], node: Object, moved: Collection[str]) -> None:
    """Raises Refusal if a pod has a claim, besides the `moved` ones, that the node cannot mount. Raises ApiError."""
    for pod in pods:
        for claim, volume in (await node_fit.volumes_of(client, pod)).items():
            if claim not in moved and not node_fit.reaches(node, volume):
                message = f"pod {name_of(pod)} also uses the claim {claim}, which node {name_of(node)} cannot mount"
                raise Refusal(message, "choose another node, or take that claim out of the pod first")


def in_use_error(claim: str, pods: Iterable[str]) -> Refusal:
    hint = "add --stop-pods, which restarts them with the restored data; or restore beside it, with --as NEW-NAME"
    return Refusal(f"claim {claim} is in use by pod {', '.join(pods)}", hint)


async def hold(agent: Agent, volume: str, claim: str, purpose: str) -> tuple[str, dict[str, str]]:
    """Keep containers from starting with a volume. Returns the hold's token and the volume's pods (uid -> name)."""
    held = await agent.hold({"volume": volume, "claim": claim, "purpose": purpose})
    return held["token"], held["users"]


async def find_users(context: Context, claim: str, users: Mapping[str, str]) -> list[Object]:
    """The Pod objects of a hold's users. A force-deleted pod has no object and is left out, though it may still run."""
    namespace, _ = objects.split_claim(claim)
    named = [await objects.find(context.client, PODS, name, namespace) for name in users.values()]
    return [pod for pod in named if pod is not None and pod["metadata"]["uid"] in users]


async def stop_users(context: Context, agent: Agent, claims: Mapping[str, str], purpose: str) -> dict[str, str]:
    """Hold volumes, delete the pods that use them, and wait for those to end. claims: by the name of the volume.
    Returns the token of each volume's hold. Raises Refusal, NodeUnreachable."""
    while True:
        holds = {volume: await hold(agent, volume, claim, purpose) for volume, claim in claims.items()}
        users = {uid: name for _, users_of_one in holds.values() for uid, name in users_of_one.items()}
        if not users:
            return {volume: token for volume, (token, _) in holds.items()}
        context.show(f"waiting for pod {', '.join(sorted(users.values()))} to stop")
        pods = await find_users(context, next(iter(claims.values())), users)
        await require_replaceable(context.client, pods)
        for pod in pods:
            await delete(context.client, pod)
        await asyncio.sleep(POLL_SECONDS)


async def replace_stranded(context: Context, claims: Iterable[str], node: str) -> None:
    """Delete each pod that uses one of these claims and is bound to a node other than `node`."""
    for pod in await objects.pods_of(context.client, claims):
        if (bound_to := pod["spec"].get("nodeName")) and bound_to != node:
            # Force the deletion if the pod's node is lost. That node never confirms that the pod has stopped, so a
            # StatefulSet would wait forever.
            is_lost = not is_ready(await objects.find(context.client, NODES, bound_to))
            await delete(context.client, pod, force=is_lost)


async def delete(client: Client, pod: Object, force: bool = False) -> None:
    metadata = pod["metadata"]
    if force or "deletionTimestamp" not in metadata:
        with suppress(NotFound, Conflict):
            same, grace = Preconditions(metadata["uid"]), 0 if force else None
            await client.delete(PODS, metadata["name"], metadata["namespace"], grace_period=grace, preconditions=same)
