"""Caches the ConfigMaps, Secrets, RuntimeClasses and tokens that this node's pods use.

Node authorization allows a node to read only single objects that its pods use. So there is one watch per object. All
pods that use the object share that watch, and the watch ends when the last of these pods is gone.
"""

import asyncio
import base64
import json
import logging
import random
import re
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from knarr.client import ApiError, NotFound
from knarr.client.informer import Informer, VersionSink
from knarr.client.protocol import Client, Object
from knarr.client.resources import (
    CONFIG_MAPS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    RUNTIME_CLASSES,
    SECRETS,
    SERVICE_ACCOUNTS,
)
from knarr.conventions.pod_causes import share_message
from knarr.kits.crypto.pem import key_id_of_token
from knarr.kits.tasks import TaskSet
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.pods import Placement
from knarr.volumes.disk import claim_metadata

from ..pools import Pools
from ..volumes import Token, VolumeError
from .env import ConfigError

if TYPE_CHECKING:
    from . import v1

log = logging.getLogger(__name__)

KINDS = {
    "ConfigMap": CONFIG_MAPS,
    "Secret": SECRETS,
    "RuntimeClass": RUNTIME_CLASSES,
}
CLAIM_PROTECTION = "kubernetes.io/pvc-protection"
SYNC_SECONDS = 30.0
POD_BYTES_MAX = 32 << 20
"""The memory limit for all objects that one pod references."""
_NAME = re.compile(r"[a-z0-9.-]{1,253}")
"""Names are checked against this before they go into a field selector, because a pod may refer to any text."""

Key = tuple[str, str, str]
"""(kind, namespace, name); the namespace is "" for cluster-scoped kinds."""


def _cache_key(kind: str, namespace: str, name: str) -> Key:
    return kind, namespace if KINDS[kind].namespaced else "", name


def _is_root_ca(key: Key) -> bool:
    """Whether this is the root CA ConfigMap. It is exempt from all limits, because token volumes need it."""
    return (key[0], key[2]) == ("ConfigMap", "kube-root-ca.crt")


def _field_selector(key: Key) -> str:
    return f"metadata.name={key[2]}"


def _watch_weight(key: Key) -> int:
    """Return the weight of this object's watch in the API server's watch limit."""
    return 1 + len(_field_selector(key)) // 256


def _memory_bytes(value: object) -> int:
    if not isinstance(value, dict):
        return sys.getsizeof(value)
    return sys.getsizeof(value) + sum(sys.getsizeof(key) + _memory_bytes(item) for key, item in value.items())


@dataclass
class _WatchedObject:
    task: asyncio.Task[Any]
    informer: Informer
    users: set[str] = field(default_factory=set)
    content: Object | None = None  # None if the object does not exist or did not fit
    size: int = 0  # the bytes of memory that the object needs

    @property
    def synced(self) -> asyncio.Event:
        return self.informer.synced

    @property
    def held_bytes(self) -> int:
        return 0 if self.content is None else self.size


@dataclass
class _PodReferences:
    keys: set[Key] = field(default_factory=set)
    held_bytes: int = 0


class ObjectCache:
    """Caches referenced objects, and calls `changed` with each affected pod's uid. `close` closes the client too."""

    def __init__(self, client: Client, changed: Callable[[str], None], pools: Pools) -> None:
        self._client, self._changed = client, changed
        self._watches, self._bytes = pools.watches, pools.object_bytes
        self._watched: dict[Key, _WatchedObject] = {}
        self._users: dict[str, _PodReferences] = {}
        self._tasks = TaskSet("objects")

    def use(self, uid: str, namespace: str, wanted: set[tuple[str, str]]) -> None:
        """Start watching the objects (kind, name) that the pod uses. The pod's set of objects can only grow.

        If the new watches together would exceed the namespace's share, none of them starts. Each call retries the
        objects that did not fit.
        """
        user = self._users.setdefault(uid, _PodReferences())
        keys = {_cache_key(kind, namespace, name) for kind, name in wanted if _NAME.fullmatch(name)} - user.keys
        fits = self._watches.fits(namespace, sum(_watch_weight(key) for key in keys if key not in self._watched))
        for key in keys:
            if (fits or _is_root_ca(key)) and key not in self._watched:
                self._watched[key] = _WatchedObject(*self._start_watch(key))
                self._watches.set(key[1], key, _watch_weight(key))
            if (watched := self._watched.get(key)) is not None:
                # The node loses its right to an object with the last pod that uses it. A new pod must not get the
                # contents from before that.
                if watched.informer.is_forbidden and watched.synced.is_set():
                    self._restart_watch(key)
                watched.users.add(uid)
                user.keys.add(key)
                user.held_bytes += watched.held_bytes
        for key in user.keys:
            watched = self._watched[key]
            if watched.size > watched.held_bytes and watched.synced.is_set() and not self._limit_error(key):
                self._restart_watch(key)

    def _restart_watch(self, key: Key) -> None:
        """Read the object again. Pods that need it wait until then."""
        watched = self._watched[key]
        watched.task.cancel()
        self._set_content(key, None)
        watched.size = 0
        watched.task, watched.informer = self._start_watch(key)

    def forget(self, uid: str) -> None:
        for key in self._users.pop(uid, _PodReferences()).keys:
            watched = self._watched[key]
            watched.users.remove(uid)
            if not watched.users:
                watched.task.cancel()
                del self._watched[key]
                self._watches.set(key[1], key, 0)
                self._bytes.set(key[1], key, 0)

    async def synced(self, uid: str) -> None:
        """Wait until every object that the pod uses has been read once. Raises TimeoutError."""
        events = {key: self._watched[key].synced for key in self._users.get(uid, _PodReferences()).keys}
        for (kind, _, name), event in events.items():
            if event.is_set():
                continue
            try:
                async with asyncio.timeout(SYNC_SECONDS):
                    await event.wait()
            except TimeoutError:
                raise TimeoutError(f'could not read {kind} "{name}" from the API within {SYNC_SECONDS:g} s') from None

    def get(self, uid: str, kind: str, namespace: str, name: str) -> Mapping[str, Any] | None:
        """Return the object, or None if it does not exist. Raises ConfigError if it is unread or over a limit."""
        if not _NAME.fullmatch(name):
            return None
        watched = self._watched.get(key := _cache_key(kind, namespace, name))
        if watched is None or uid not in watched.users:
            why = share_message(f"watches (at most {self._watches.share})")
        elif watched.size > watched.held_bytes or not watched.synced.is_set():
            why = self._limit_error(key) or "it has not been read yet"
        else:
            return watched.content
        raise ConfigError(f'cannot use {kind} "{name}": {why}')

    def _start_watch(self, key: Key) -> tuple[asyncio.Task[Any], Informer]:
        def handler(_name: tuple[str, str], item: Object | None) -> None:
            self._cache_object(key, item)
            for uid in list(self._watched[key].users):
                self._changed(uid)

        sink = VersionSink(handler)
        informer = Informer(self._client, KINDS[key[0]], sink, namespace=key[1], field_selector=_field_selector(key))
        return self._tasks.supervise("/".join(key), informer.run, critical=False), informer

    def _cache_object(self, key: Key, item: Object | None) -> None:
        watched = self._watched[key]
        self._set_content(key, None)
        if item is not None:  # Drop managedFields and annotations, which are larger than the data.
            item = item | {"metadata": {"namespace": key[1], "name": key[2], "uid": item["metadata"].get("uid", "")}}
        watched.size = 0 if item is None else _memory_bytes(item)
        if not self._limit_error(key):
            self._set_content(key, item)

    def _set_content(self, key: Key, content: Object | None) -> None:
        watched = self._watched[key]
        before, watched.content = watched.held_bytes, content
        self._bytes.set(key[1], key, watched.held_bytes)
        for uid in watched.users:
            self._users[uid].held_bytes += watched.held_bytes - before

    def _limit_error(self, key: Key) -> str:
        """Return the limit that caching this object would exceed, or ""."""
        if _is_root_ca(key):
            return ""
        watched = self._watched[key]
        if all(self._users[uid].held_bytes + watched.size > POD_BYTES_MAX for uid in tuple(watched.users)):
            return f"the pod's ConfigMaps and Secrets are larger than {POD_BYTES_MAX >> 20} MiB"
        if not self._bytes.fits(key[1], watched.size):
            return share_message(f"memory (at most {self._bytes.share >> 20} MiB)")
        return ""

    async def close(self) -> None:
        await self._tasks.close()
        await self._client.close()


class ObjectsOfKind(Mapping[str, Mapping[str, Any] | None]):
    """A pod's objects of one kind, by name. Each is looked up when it is needed, which may raise ConfigError."""

    def __init__(self, objects: ObjectCache, pod: v1.Pod, wanted: set[tuple[str, str]], kind: str) -> None:
        self._get = partial(objects.get, pod["metadata"]["uid"], kind, pod["metadata"]["namespace"])
        self._wanted, self._kind = wanted, kind

    def __getitem__(self, name: str) -> Mapping[str, Any] | None:
        if (self._kind, name) not in self._wanted:
            raise KeyError(name)
        return self._get(name)

    def __iter__(self) -> Iterator[str]:
        return (name for kind, name in self._wanted if kind == self._kind)

    def __len__(self) -> int:
        return sum(1 for _ in self)


class _CachedToken(NamedTuple):
    token: Token
    expires: float


def _account_uid(token: str) -> str:
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        return str(claims["kubernetes.io"]["serviceaccount"]["uid"])
    except ValueError, LookupError, TypeError:
        return ""


class TokenCache:
    """Bound ServiceAccount tokens. Each is cached for 80 % of its lifetime, at most a day.

    clock: wall seconds. chance(): a random number from 0 to 1, so that pods that were created together do not renew
    their tokens at the same moment. Source: pkg/kubelet/token/token_manager.go.
    """

    RENEW_FRACTION = 0.8
    AGE_MAX_SECONDS = 24 * 3600
    JITTER_SECONDS_MAX, JITTER_FRACTION_MAX = 10.0, 0.05
    RETRY_SECONDS = 30.0

    def __init__(
        self, client: Client, clock: Callable[[], float] = time.time, chance: Callable[[], float] = random.random
    ) -> None:
        self._client, self._clock, self._chance = client, clock, chance
        self._tokens: dict[tuple[str, str, int], _CachedToken] = {}

    def forget(self, uid: str) -> None:
        self._tokens = {key: token for key, token in self._tokens.items() if key[0] != uid}

    def account_uids(self, uid: str) -> set[str]:
        """The uids of the ServiceAccounts for which a pod's tokens were issued."""
        return {_account_uid(cached.token.value) for key, cached in self._tokens.items() if key[0] == uid} - {""}

    def expire_unless_signed_by(self, key_id: str) -> set[str]:
        """Mark all tokens not signed by the key `key_id` as due for renewal. Returns the uids of their pods."""
        stale = {key: cached for key, cached in self._tokens.items() if key_id_of_token(cached.token.value) != key_id}
        self._tokens |= {
            key: _CachedToken(Token(cached.token.value, 0.0), cached.expires) for key, cached in stale.items()
        }
        return {key[0] for key in stale}

    def is_signed_by_other_key(self, uid: str, audience: str, seconds: int, key_id: str) -> bool:
        """Whether the cached token was signed by another key."""
        cached = self._tokens.get((uid, audience, seconds))
        return cached is not None and key_id_of_token(cached.token.value) != key_id

    async def get(self, pod: v1.Pod, audience: str, seconds: int) -> Token:
        """Return the cached token, renewing it if due. If renewal fails, the old token is used as long as it is
        valid. Raises VolumeError."""
        metadata = pod["metadata"]
        key = (metadata["uid"], audience, seconds)
        cached = self._tokens.get(key)
        now = self._clock()
        if cached is not None and now < cached.token.renew_at:
            return cached.token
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
            response = await self._client.create(
                SERVICE_ACCOUNTS, body, metadata["namespace"], name=account, subresource="token"
            )
        except ApiError as error:
            why = f'serviceaccounts "{account}" not found' if isinstance(error, NotFound) else str(error)
            if cached is None:
                raise VolumeError(f"failed to fetch token: {why}") from None
            if now >= cached.expires:
                raise VolumeError(f"token expired and refresh failed: {why}") from None
            # The old token is still valid for up to a fifth of its lifetime.
            log.warning("could not renew a token", extra={"pod": metadata["name"], "error": why})
            return Token(cached.token.value, min(now + self.RETRY_SECONDS, cached.expires))
        expires = seconds_or_zero(response["status"]["expirationTimestamp"])
        life = max(expires - now, 1.0)
        jitter = self._chance() * min(self.JITTER_SECONDS_MAX, life * self.JITTER_FRACTION_MAX)
        token = Token(response["status"]["token"], now + min(life * self.RENEW_FRACTION, self.AGE_MAX_SECONDS) - jitter)
        self._tokens[key] = _CachedToken(token, expires)
        return token


async def volume_of(client: Client, pod: v1.Pod, name: str) -> Mapping[str, Any]:
    """The PersistentVolume that a claim is bound to, with the claim's metadata under `claim_metadata.VOLUME_KEY`.

    Raises VolumeError if there is none (yet).
    """
    metadata = pod["metadata"]
    namespace = metadata["namespace"]
    ephemeral = {f"{metadata['name']}-{v['name']}" for v in pod["spec"]["volumes"] if "ephemeral" in v}
    try:
        claim = await client.get(PERSISTENT_VOLUME_CLAIMS, name, namespace)
        owners = claim["metadata"].get("ownerReferences") or ()
        if name in ephemeral and not any(o.get("controller") and o["uid"] == metadata["uid"] for o in owners):
            raise VolumeError(
                f"PVC {namespace}/{name} was not created for pod {namespace}/{metadata['name']} (pod is not owner)"
            )
        # Accept a deleted claim that still has its finalizer: its pods must remount it after a reboot.
        protected = CLAIM_PROTECTION in (claim["metadata"].get("finalizers") or ())
        is_deleted = claim["metadata"].get("deletionTimestamp") and not protected
        if (claim.get("status") or {}).get("phase") != "Bound" or is_deleted:
            raise VolumeError(f"PVC {namespace}/{name}: it is not bound, or it is being deleted")
        volume = await client.get(PERSISTENT_VOLUMES, claim["spec"]["volumeName"])
    except ApiError as error:
        raise VolumeError(f"error processing PVC {namespace}/{name}: {error}") from None
    if (volume["spec"].get("claimRef") or {}).get("uid") != claim["metadata"]["uid"]:
        raise VolumeError(f'PVC {namespace}/{name}: the volume "{volume["metadata"]["name"]}" is another claim\'s')
    if encoded := claim_metadata.encode_for_record(claim):
        return {**volume, claim_metadata.VOLUME_KEY: encoded}
    return volume


async def check_node_affinity(client: Client, volume: Mapping[str, Any], node: str) -> None:
    """Raises VolumeError if a PersistentVolume is not for this node. The check matters because the volume's path may
    exist on this node too, with other data."""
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
