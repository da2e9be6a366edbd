"""Authentication and authorization of the node's server. Clients have a certificate of the cluster's CA or a token.

The API server (`system:masters`) may request everything. Other nodes may request only images. All other clients are
checked as by a kubelet in webhook mode. A TokenReview identifies the token. A SubjectAccessReview decides whether the
user may access the path's subresource of `nodes`. Answers are cached as long as a kubelet caches them.

Source: Kubernetes, pkg/kubelet/server/auth.go, server.go (InstallAuthFilter), pkg/kubelet/apis/config/v1beta1.
"""

import asyncio
import hashlib
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from knarr.client import ApiError, Resource
from knarr.client.protocol import Client
from knarr.client.resources import SUBJECT_ACCESS_REVIEWS, TOKEN_REVIEWS

TOKEN_SECONDS = 120.0
ALLOWED_SECONDS, REFUSED_SECONDS = 300.0, 30.0
CACHED_REVIEWS_MAX = 1024
"""The limit of cached review results. The oldest is evicted first."""
REVIEWS_MAX = 8
"""The limit of concurrent reviews. They share the node's API limits with its Lease renewals."""
ANONYMOUS = "system:anonymous"
"""The user of a client without a certificate."""
PROXY_USER = "kube-apiserver-kubelet-client"
"""The user as whom the API server forwards other users' requests."""
_VERBS = {"POST": "create", "GET": "get", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_FINE_GRAINED_SUBRESOURCES = {"pods": "pods", "runningpods": "pods", "healthz": "healthz", "configz": "configz"}
_DEDICATED_SUBRESOURCES = {"stats": "stats", "metrics": "metrics", "logs": "log", "checkpoint": "checkpoint"}


@dataclass(frozen=True)
class UserInfo:
    """A user, as certificates and TokenReviews name it."""

    name: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()


@dataclass(frozen=True)
class Denial:
    code: int
    message: str


def path_segments(path: str) -> list[str]:
    """Split a decoded path. Authorization and routing must both use this function."""
    return [part for part in path.split("/") if part]


def is_trusted(groups: Sequence[str], path: str) -> bool:
    """Whether a client certificate with these groups may access the path without a review."""
    return "system:masters" in groups or ("system:nodes" in groups and path_segments(path)[:1] == ["images"])


def subresources(path: str) -> list[str]:
    """The subresources of `nodes` that a path belongs to. Access to one of them is enough."""
    first = next(iter(path_segments(path)), "")
    if first in _FINE_GRAINED_SUBRESOURCES:
        return [_FINE_GRAINED_SUBRESOURCES[first], "proxy"]
    return [_DEDICATED_SUBRESOURCES.get(first, "proxy")]


class Access:
    """Checks requests by creating reviews with the node's own client."""

    def __init__(self, client: Client, node: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._client = client
        self._node = node
        self._clock = clock
        self._cache: dict[Any, tuple[float, Any]] = {}
        self._reviews = asyncio.Semaphore(REVIEWS_MAX)
        self._caches_tokens_from = clock()

    def forget_tokens(self) -> None:
        """Clear the token cache after a key or host was removed. Caching pauses for a while, because a master may
        learn of the removal later than this node, and still accept a revoked token."""
        self._cache = {key: cached for key, cached in self._cache.items() if not isinstance(cached[1], UserInfo)}
        self._caches_tokens_from = self._clock() + TOKEN_SECONDS

    async def check(self, user: UserInfo, headers: Mapping[str, str], method: str, path: str) -> Denial | None:
        """Why the request is denied, or None. headers: names in lower case."""
        # Volume jobs read and replace data, so the permission `nodes/proxy` must not be enough to run them.
        if path_segments(path)[:1] == ["volumeJobs"]:
            is_master = "system:masters" in user.groups and user.name != PROXY_USER
            return None if is_master else Denial(403, "Forbidden (only a master's own tasks may run jobs on volumes)\n")
        if is_trusted(user.groups, path):
            return None
        if user.name == ANONYMOUS:
            kind, _, token = headers.get("authorization", "").partition(" ")
            known = await self._authenticate(token.strip()) if kind.lower() == "bearer" and token.strip() else None
            if known is None:
                return Denial(401, "Unauthorized")
            user = known
        verb = _VERBS.get(method, "")
        wanted = subresources(path)
        for subresource in wanted:
            try:
                if await self._authorize(user, verb, subresource):
                    return None
            except ApiError:
                where = f"user={user.name}, verb={verb}, resource=nodes, subresource={subresource}"
                return Denial(500, f"Authorization error ({where})")
        where = f"user={user.name}, verb={verb}, resource=nodes, subresource(s)=[{' '.join(wanted)}]"
        return Denial(403, f"Forbidden ({where})\n")

    async def _authenticate(self, token: str) -> UserInfo | None:
        key = hashlib.sha256(token.encode()).digest()
        if (cached := self._cached_review(key)) is not None:
            assert isinstance(cached, UserInfo)
            return cached
        body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
        try:
            status = await self._create_review(TOKEN_REVIEWS, body)
        except ApiError:
            return None
        if not status.get("authenticated"):
            return None
        info = status.get("user") or {}
        extra = tuple((name, tuple(values)) for name, values in sorted((info.get("extra") or {}).items()))
        user = UserInfo(info.get("username", ""), tuple(info.get("groups") or ()), info.get("uid") or "", extra)
        if self._clock() >= self._caches_tokens_from:
            self._cache_review(key, TOKEN_SECONDS, user)
        return user

    async def _authorize(self, user: UserInfo, verb: str, subresource: str) -> bool:
        key = (user, verb, subresource)
        if (cached := self._cached_review(key)) is not None:
            return bool(cached)
        attributes = {
            "verb": verb,
            "version": "v1",
            "resource": "nodes",
            "subresource": subresource,
            "name": self._node,
        }
        spec = {
            "user": user.name,
            "groups": list(user.groups),
            "uid": user.uid,
            "extra": {name: list(values) for name, values in user.extra},
            "resourceAttributes": attributes,
        }
        body = {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}
        status = await self._create_review(SUBJECT_ACCESS_REVIEWS, body)
        allowed = bool(status.get("allowed"))
        self._cache_review(key, ALLOWED_SECONDS if allowed else REFUSED_SECONDS, allowed)
        return allowed

    async def _create_review(self, resource: Resource, body: dict[str, Any]) -> Mapping[str, Any]:
        async with self._reviews:
            return (await self._client.create(resource, body)).get("status") or {}

    def _cached_review(self, key: Any) -> Any:
        until, answer = self._cache.get(key, (0.0, None))
        return answer if self._clock() < until else None

    def _cache_review(self, key: Any, seconds: float, answer: Any) -> None:
        self._cache.pop(key, None)
        while len(self._cache) >= CACHED_REVIEWS_MAX:
            del self._cache[next(iter(self._cache))]
        self._cache[key] = (self._clock() + seconds, answer)
