"""The ConfigMaps, Secrets and RuntimeClasses that this node's pods use, each watched as long as a pod uses it, and
the pods' tokens.

Node authorization allows a node to read only single objects that its pods use. So there is one watch per object,
which all of its pods share, and which ends with the last of them.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from knarr.client import ApiError, NotFound, Resource
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Client
from knarr.kits.pem import key_id_of_token
from knarr.kits.tasks import TaskSet
from knarr.pods import Placement

from ..volumes import Token, VolumeError
from .env import Sources

log = logging.getLogger(__name__)

KINDS = {
    "ConfigMap": Resource("", "v1", "configmaps", "ConfigMap"),
    "Secret": Resource("", "v1", "secrets", "Secret"),
    "RuntimeClass": Resource("node.k8s.io", "v1", "runtimeclasses", "RuntimeClass", namespaced=False),
}
CLAIMS = Resource("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim")
VOLUMES = Resource("", "v1", "persistentvolumes", "PersistentVolume", namespaced=False)
NODES = Resource("", "v1", "nodes", "Node", namespaced=False)
SERVICES = Resource("", "v1", "services", "Service")
SERVICE_ACCOUNTS = Resource("", "v1", "serviceaccounts", "ServiceAccount")
CLAIM_PROTECTION = "kubernetes.io/pvc-protection"
SYNC_SECONDS = 30.0
WATCHES_PER_CLIENT = 32
"""A client's pool has room for 64 requests (with HTTP/1.1 each needs a connection); half of it is reserved for
lists."""

Key = tuple[str, str, str]
"""(kind, namespace, name); the namespace is "" for cluster-scoped kinds."""


def _key(kind: str, namespace: str, name: str) -> Key:
    return kind, namespace if KINDS[kind].namespaced else "", name


@dataclass
class _Watched:
    client: Client
    sink: ObjectSink
    informer: Informer
    task: asyncio.Task[Any]
    users: set[str] = field(default_factory=set)


class Objects:
    """changed(uid) is called for each pod that uses a changed object."""

    def __init__(self, new_client: Callable[[], Client], changed: Callable[[str], None]) -> None:
        self._new_client, self._changed = new_client, changed
        self._clients: list[Client] = []
        self._watched: dict[Key, _Watched] = {}
        self._tasks = TaskSet("objects")

    def use(self, uid: str, namespace: str, wanted: set[tuple[str, str]]) -> None:
        """Set the objects (kind, name) that the pod uses."""
        keys = {_key(kind, namespace, name) for kind, name in wanted}
        for key in [k for k, w in self._watched.items() if uid in w.users and k not in keys]:
            self._release(key, uid)
        for key in keys:
            watched = self._watched.get(key)
            if watched is None:
                watched = self._watched[key] = self._watch(key)
            watched.users.add(uid)

    def forget(self, uid: str) -> None:
        for key in [k for k, w in self._watched.items() if uid in w.users]:
            self._release(key, uid)

    async def synced(self, uid: str) -> None:
        """Wait until every object that the pod uses has been read once. Raises TimeoutError."""
        for (kind, _, name), watched in [item for item in self._watched.items() if uid in item[1].users]:
            try:
                async with asyncio.timeout(SYNC_SECONDS):
                    await watched.informer.synced.wait()
            except TimeoutError:
                raise TimeoutError(f'could not read {kind} "{name}" from the API within {SYNC_SECONDS:g} s') from None

    def get(self, kind: str, namespace: str, name: str) -> Mapping[str, Any] | None:
        key = _key(kind, namespace, name)
        watched = self._watched.get(key)
        return watched.sink.objects.get(key[1:]) if watched is not None else None

    def of(self, namespace: str, wanted: set[tuple[str, str]], kind: str) -> dict[str, Mapping[str, Any] | None]:
        return {name: self.get(kind, namespace, name) for k, name in wanted if k == kind}

    def _watch(self, key: Key) -> _Watched:
        kind, namespace, name = key

        def handler(_event: str, _object: Mapping[str, Any], _before: Mapping[str, Any] | None) -> None:
            watched = self._watched.get(key)
            for uid in list(watched.users) if watched is not None else ():
                self._changed(uid)

        client = self._client()
        sink = ObjectSink(handler)
        informer = Informer(client, KINDS[kind], sink, namespace=namespace, field_selector=f"metadata.name={name}")
        task = self._tasks.supervise(f"{kind}/{namespace}/{name}", informer.run, critical=False)
        return _Watched(client, sink, informer, task)

    def _client(self) -> Client:
        """A client with room for another watch."""
        used = [watched.client for watched in self._watched.values()]
        for client in self._clients:
            if used.count(client) < WATCHES_PER_CLIENT:
                return client
        self._clients.append(self._new_client())
        return self._clients[-1]

    def _release(self, key: Key, uid: str) -> None:
        watched = self._watched[key]
        watched.users.discard(uid)
        if not watched.users:
            watched.task.cancel()
            del self._watched[key]

    async def close(self) -> None:
        await self._tasks.close()
        for client in self._clients:
            await client.close()


class _Held(NamedTuple):
    token: Token
    expires: float


class Tokens:
    """Bound ServiceAccount tokens. Each is cached for 80 % of its lifetime, at most a day.

    clock: wall seconds. chance(): a random number from 0 to 1, so that pods that were created together do not renew
    their tokens at the same moment. Source: pkg/kubelet/token/token_manager.go.
    """

    LIFE = 0.8
    AGE_MAX_SECONDS = 24 * 3600
    SPREAD_SECONDS_MAX, SPREAD_OF_LIFE_MAX = 10.0, 0.05
    RETRY_SECONDS = 30.0

    def __init__(
        self, client: Client, clock: Callable[[], float] = time.time, chance: Callable[[], float] = random.random
    ) -> None:
        self._client, self._clock, self._chance = client, clock, chance
        self._held: dict[tuple[str, str, int], _Held] = {}

    def forget(self, uid: str) -> None:
        self._held = {key: token for key, token in self._held.items() if key[0] != uid}

    def expire_unless(self, key_id: str) -> set[str]:
        """Make the tokens that another key has signed due for renewal. Returns the uids of their pods."""
        stale = {key: held for key, held in self._held.items() if key_id_of_token(held.token.value) != key_id}
        self._held |= {key: _Held(Token(held.token.value, 0.0), held.expires) for key, held in stale.items()}
        return {key[0] for key in stale}

    def has_other_key(self, uid: str, audience: str, seconds: int, key_id: str) -> bool:
        """Whether the cached token was signed by another key."""
        held = self._held.get((uid, audience, seconds))
        return held is not None and key_id_of_token(held.token.value) != key_id

    async def get(self, pod: Mapping[str, Any], audience: str, seconds: int) -> Token:
        """The cached token, or a new one if that is due. If renewal fails, the old token is used as long as it is
        valid. Raises VolumeError."""
        metadata = pod["metadata"]
        key = (metadata["uid"], audience, seconds)
        held = self._held.get(key)
        now = self._clock()
        if held is not None and now < held.token.renew_at:
            return held.token
        account = pod["spec"].get("serviceAccountName") or "default"
        bound = {"kind": "Pod", "apiVersion": "v1", "name": metadata["name"], "uid": metadata["uid"]}
        body = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {
                "audiences": [audience] if audience else None,
                "expirationSeconds": seconds,
                "boundObjectRef": bound,
            },
        }
        try:
            answer = await self._client.create(
                SERVICE_ACCOUNTS, body, metadata["namespace"], name=account, subresource="token"
            )
        except ApiError as error:
            why = f'serviceaccounts "{account}" not found' if isinstance(error, NotFound) else str(error)
            if held is None:
                raise VolumeError(f"failed to fetch token: {why}") from None
            if now >= held.expires:
                raise VolumeError(f"token expired and refresh failed: {why}") from None
            # a fifth of its lifetime is still left
            log.warning("could not renew a token: pod=%s error=%s", metadata["name"], why)
            return Token(held.token.value, min(now + self.RETRY_SECONDS, held.expires))
        from .observed import seconds as wall

        expires = wall(answer["status"]["expirationTimestamp"])
        life = max(expires - now, 1.0)
        spread = self._chance() * min(self.SPREAD_SECONDS_MAX, life * self.SPREAD_OF_LIFE_MAX)
        token = Token(answer["status"]["token"], now + min(life * self.LIFE, self.AGE_MAX_SECONDS) - spread)
        self._held[key] = _Held(token, expires)
        return token


async def volume_of(client: Client, pod: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    """The PersistentVolume that a claim is bound to. Raises VolumeError if there is none (yet)."""
    metadata = pod["metadata"]
    namespace = metadata["namespace"]
    ephemeral = {f"{metadata['name']}-{v['name']}" for v in pod["spec"]["volumes"] if "ephemeral" in v}
    try:
        claim = await client.get(CLAIMS, name, namespace)
        owners = claim["metadata"].get("ownerReferences") or ()
        if name in ephemeral and not any(o.get("controller") and o["uid"] == metadata["uid"] for o in owners):
            raise VolumeError(
                f"PVC {namespace}/{name} was not created for pod {namespace}/{metadata['name']} (pod is not owner)"
            )
        # The finalizer keeps a deleted claim for its pods, which have to mount it again after a reboot.
        protected = CLAIM_PROTECTION in (claim["metadata"].get("finalizers") or ())
        going = claim["metadata"].get("deletionTimestamp") and not protected
        if (claim.get("status") or {}).get("phase") != "Bound" or going:
            raise VolumeError(f"PVC {namespace}/{name}: it is not bound, or it is being deleted")
        volume = await client.get(VOLUMES, claim["spec"]["volumeName"])
    except ApiError as error:
        raise VolumeError(f"error processing PVC {namespace}/{name}: {error}") from None
    if (volume["spec"].get("claimRef") or {}).get("uid") != claim["metadata"]["uid"]:
        raise VolumeError(f'PVC {namespace}/{name}: the volume "{volume["metadata"]["name"]}" is another claim\'s')
    return volume


async def check_node_affinity(client: Client, volume: Mapping[str, Any], node: str) -> None:
    """Raises VolumeError if a PersistentVolume is not for this node. Its path may exist here too, with other data."""
    required = (volume["spec"].get("nodeAffinity") or {}).get("required")
    if not required:
        return
    failed = f'NodeAffinity check failed for PersistentVolume "{volume["metadata"]["name"]}"'
    try:
        labels = (await client.get(NODES, node))["metadata"].get("labels")
    except ApiError as error:
        raise VolumeError(f"{failed}: {error}") from None
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    if not Placement({"affinity": affinity}).selects(node, labels):
        raise VolumeError(f"{failed}: no matching NodeSelectorTerms")


def sources(
    pod: Mapping[str, Any],
    objects: Objects,
    wanted: set[tuple[str, str]],
    services: tuple[Mapping[str, Any], ...],
    allocatable: Mapping[str, str],
    pod_ips: tuple[str, ...],
    host_ips: tuple[str, ...],
) -> Sources:
    """The current values for one pod's environment and volumes."""
    namespace = pod["metadata"]["namespace"]
    return Sources(
        config_maps=objects.of(namespace, wanted, "ConfigMap"),
        secrets=objects.of(namespace, wanted, "Secret"),
        services=services,
        allocatable=allocatable,
        pod_ips=pod_ips,
        host_ips=host_ips,
    )
