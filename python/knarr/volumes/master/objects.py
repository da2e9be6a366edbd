"""Reads claims, their local volumes, their pods and their nodes from the API."""

from collections.abc import Iterable
from pathlib import PurePosixPath
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.protocol import Client, Object, Resource
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from knarr.cluster.refusal import Refusal
from knarr.conventions.pod_claims import claim_names
from knarr.kits.objects import annotations_of, has_ended, is_ready, name_of
from knarr.kits.text.wording import command
from knarr.volumes.conventions.backups import BackupResult, is_local_path
from knarr.volumes.conventions.backups import host_of as host_of

HOSTNAME: Final = "kubernetes.io/hostname"
CREATED: Final = "knarr.dev/directory-created"
BACKUP: Final = "knarr.dev/backup"
LOST_HOST: Final = "knarr.dev/lost-host"  # on a volume whose host was removed; see hosts/lost_host.py


class NodeAbsent(Refusal):
    """A volume's node is not ready, or has left."""


def split_claim(claim: str) -> tuple[str, str]:
    """The namespace and the name."""
    namespace, _, name = claim.partition("/")
    return namespace, name


def claim_of(volume: Object) -> str:
    """NAMESPACE/NAME of a PersistentVolume's claim; "" unless it is bound."""
    reference, phase = volume["spec"].get("claimRef") or {}, (volume.get("status") or {}).get("phase")
    is_bound = phase == "Bound" or (phase == "Pending" and reference)
    return f"{reference.get('namespace')}/{reference.get('name')}" if is_bound else ""


def directory_name(volume: Object) -> str:
    """The last part of a PersistentVolume's path on its host; "" if it has none."""
    source = volume["spec"].get("local") or volume["spec"].get("hostPath") or {}
    return PurePosixPath(source.get("path", "")).name


def host_name(node: Object) -> str:
    return str((node["metadata"].get("labels") or {}).get(HOSTNAME, name_of(node)))


def is_excluded(claim: Object) -> bool:
    """Whether the schedule skips a claim: by its annotation, or because it is the ephemeral volume of a pod."""
    return annotations_of(claim).get(BACKUP, "false" if is_ephemeral(claim) else "true").lower() == "false"


def is_ephemeral(claim: Object) -> bool:
    owners = claim["metadata"].get("ownerReferences") or ()
    # Check the name too, because a StatefulSet also makes a pod the owner of a claim just before a scale-down.
    return any(each["kind"] == "Pod" and name_of(claim).startswith(f"{each['name']}-") for each in owners)


async def find(client: Client, resource: Resource, name: str, namespace: str = "") -> Object | None:
    try:
        return await client.get(resource, name, namespace)
    except NotFound:
        return None


async def find_claim(client: Client, claim: str) -> Object | None:
    namespace, name = split_claim(claim)
    return await find(client, PERSISTENT_VOLUME_CLAIMS, name, namespace)


async def find_volume(client: Client, claim: Object | None) -> Object | None:
    """The volume that a claim names, if that exists. Raises Refusal unless it is local and bound to this claim."""
    name = claim["spec"].get("volumeName") if claim else None
    volume = await find(client, PERSISTENT_VOLUMES, name) if name else None
    if claim is None or volume is None:
        return None
    shown = f"{claim['metadata']['namespace']}/{name_of(claim)}"
    if not is_local_path(volume) or not host_of(volume) or directory_name(volume) != name:
        raise Refusal(f"claim {shown} has no volume of the class local-path", "use the tools of its storage system")
    if (volume["spec"].get("claimRef") or {}).get("uid") != claim["metadata"]["uid"]:
        raise Refusal(f"claim {shown} names the volume {name}, which is another claim's", "see `knarr why -A`")
    return volume


async def require_volume(client: Client, claim: str) -> Object:
    """The local volume of a claim. Raises Refusal."""
    if (found := await find_claim(client, claim)) is None:
        raise Refusal(f"there is no claim {claim}", "`knarr volume list` shows them; name a namespace with -n")
    if (volume := await find_volume(client, found)) is None:
        raise Refusal(f"claim {claim} has no volume", "it gets one when its first pod starts")
    return volume


async def node_of(client: Client, volume: Object) -> Object | None:
    """The node of a local volume; None if it has left the cluster."""
    return await node_with_host_name(client, host_of(volume))


async def node_with_host_name(client: Client, host: str) -> Object | None:
    if (node := await find(client, NODES, host)) is not None and host_name(node) == host:
        return node
    return next(iter((await client.list(NODES, label_selector=f"{HOSTNAME}={host}"))["items"]), None)


def lost_node_error(volume: Object, node: Object | None, claim: str) -> Refusal:
    """The error for a volume whose node is not ready, or has left (then `node` is None)."""
    state, cure = ("is not ready", "start it") if node else ("has left the cluster", "let it join again under its name")
    remove = command("knarr host remove {} --restore", name_of(node) if node else host_of(volume))
    alone = f"knarr volume restore {claim} --node NAME --stop-pods"
    condition = "" if BackupResult.of(volume).time else " and the claim has a backup (none is recorded)"
    hint = f"{cure}. If it is lost for good{condition}, run `{remove}` on a master, or for this claim alone `{alone}`"
    return NodeAbsent(f"node {host_of(volume)}, which has the volume of {claim}, {state}", hint)


async def require_ready_node(client: Client, name: str) -> Object:
    if (node := await find(client, NODES, name)) is None:
        raise Refusal(f"there is no node {name}", "`knarr get nodes` shows them")
    if not is_ready(node):
        raise Refusal(f"node {name} is not ready", f"see `knarr why node/{name}`")
    return node


def claims_of(pod: Object) -> set[str]:
    return {f"{pod['metadata']['namespace']}/{name}" for name in claim_names(pod)}


async def pods_near(client: Client, claims: Iterable[str]) -> list[Object]:
    """The pods that use any claim and have not ended, from the namespaces of these claims."""
    pods: list[Object] = []
    for namespace in sorted({split_claim(claim)[0] for claim in claims}):
        pods += [pod for pod in (await client.list(PODS, namespace))["items"] if claim_names(pod)]
    return [pod for pod in pods if not has_ended(pod)]


async def pods_of(client: Client, claims: Iterable[str]) -> list[Object]:
    wanted = set(claims)
    return [pod for pod in await pods_near(client, wanted) if claims_of(pod) & wanted]


def group_by_pods(claims: Iterable[str], candidates: set[str], pods: Iterable[Object]) -> list[list[str]]:
    """Group the claims. A group also gets each candidate that shares a pod with one of its members."""
    return join_groups(claims, candidates, map(claims_of, pods))


def join_groups(claims: Iterable[str], candidates: set[str], sets: Iterable[set[str]]) -> list[list[str]]:
    """Group the claims and candidates that are connected through `sets`. Returns the groups that contain `claims`."""
    groups = {claim: {claim} for claim in (*claims, *candidates)}
    for each in sets:
        joined = set[str]().union(*(groups[claim] for claim in each if claim in groups))
        groups |= dict.fromkeys(joined, joined)
    return [list(group) for group in dict.fromkeys(tuple(sorted(groups[claim])) for claim in claims)]


async def local_claims(client: Client) -> dict[str, Object]:
    """The bound local volumes, by their claims."""
    volumes = (await client.list(PERSISTENT_VOLUMES))["items"]
    return {claim_of(volume): volume for volume in volumes if is_local_path(volume) and claim_of(volume)}
