"""Finds the pods of a drain whose successors could run on no other node. It reads only standard objects."""

import shlex
from collections.abc import Collection, Sequence
from typing import NamedTuple

from knarr.client import node_fit
from knarr.client.errors import ApiError
from knarr.client.protocol import Client, Object
from knarr.client.resources import NODES
from knarr.kits.objects import find_controller, has_ended, is_ready, is_terminating, name_of, namespaced_name
from knarr.volumes.conventions.backups import is_local_path


class Obstacle(NamedTuple):
    """Why pods cannot run elsewhere. `cure` is a command, or ""."""

    reason: str
    cure: str = ""
    is_certain: bool = True


async def find_stranded(client: Client, pods: Sequence[Object], drained: Collection[str]) -> dict[Obstacle, list[str]]:
    """The stranded pods as NAMESPACE/NAME, by obstacle. A failed read gives an obstacle that is not certain.

    pods: those that the drain removes. drained: the names of all nodes that are being drained.
    """
    replaced = list(filter(_gets_successor, pods))
    if not replaced:
        return {}
    try:
        nodes = (await client.list(NODES))["items"]
    except ApiError as error:
        return {Obstacle(error.message, is_certain=False): list(map(namespaced_name, replaced))}
    others = [each for each in nodes if name_of(each) not in drained and not each["spec"].get("unschedulable")]
    search = _NodeSearch(client, list(filter(is_ready, others)))
    stranded: dict[Obstacle, list[str]] = {}
    for pod in replaced:
        try:
            obstacle = await search.place(pod)
        except ApiError as error:
            obstacle = Obstacle(error.message, is_certain=False)
        if obstacle is not None:
            stranded.setdefault(obstacle, []).append(namespaced_name(pod))
    return stranded


def _gets_successor(pod: Object) -> bool:
    has_controller = find_controller(pod["metadata"].get("ownerReferences")) is not None
    return has_controller and not has_ended(pod) and not is_terminating(pod)


class _NodeSearch:
    """Puts each pod on the first node that takes it, so that the pods of one drain compete for the free resources."""

    def __init__(self, client: Client, nodes: Sequence[Object]) -> None:
        self._client = client
        self._nodes = nodes
        self._pods: dict[str, list[Object]] = {}  # by node, read when first needed

    async def place(self, pod: Object) -> Obstacle | None:
        if not self._nodes:
            return Obstacle("no other node is ready and schedulable")
        if not (allowed := [node for node in self._nodes if node_fit.allows(node, pod)]):
            return Obstacle("no other node matches the node selector, affinity and tolerations")
        volumes = await node_fit.volumes_of(self._client, pod)
        reaching = [node for node in allowed if all(node_fit.reaches(node, each) for each in volumes.values())]
        target = await self._reserve(pod, reaching or allowed)
        if reaching:
            return None if target else Obstacle("no other node has the free resources or host ports")
        tied = {claim: each for claim, each in volumes.items() if not node_fit.reaches(target or allowed[0], each)}
        reason = f"no other node can mount the claim {', '.join(tied)}"
        if not all(map(is_local_path, tied.values())):
            return Obstacle(reason)
        return Obstacle(reason, shlex.join(["knarr", "volume", "move", *tied, "--to", name_of(target or allowed[0])]))

    async def _reserve(self, pod: Object, nodes: Sequence[Object]) -> Object | None:
        for node in nodes:
            if (name := name_of(node)) not in self._pods:
                self._pods[name] = await node_fit.pods_on(self._client, name)
            if not node_fit.shortage(node, self._pods[name], [pod]):
                self._pods[name].append(pod)
                return node
        return None
