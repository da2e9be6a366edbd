"""Replaces the node's credentials when the cluster rotates its keys or removes a host."""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from knarr.kits.polling import Polls

from .errors import AgentError
from .pods.referenced_objects import TokenCache
from .pods.worker import PodWorker
from .server.dispatch import NodeApi
from .volumes.projected import TOKEN_SECONDS

if TYPE_CHECKING:
    from .pods import v1

POLL_SECONDS = 0.1
WRITE_SECONDS_MAX = 30.0
PODS_SHOWN_MAX = 5


class Credentials:
    """The certificates of the node's server, and the tokens of its pods. workers: by uid."""

    def __init__(self, api: NodeApi, tokens: TokenCache, workers: Mapping[str, PodWorker]) -> None:
        self._tokens = tokens
        self._workers = workers
        self.reload = api.reload
        self.revoke = api.revoke

    def renew_tokens(self, key_id: str) -> None:
        """Begin to replace the tokens that are not signed by the key `key_id`."""
        for uid in self._tokens.expire_unless_signed_by(key_id) & self._workers.keys():
            self._workers[uid].objects_changed()

    async def wait_for_renewed_tokens(self, key_id: str) -> None:
        """Wait until all running pods have tokens signed by this key. Raises AgentError on timeout."""
        async for _ in Polls(WRITE_SECONDS_MAX, POLL_SECONDS):
            behind = [w.pod["metadata"] for w in self._workers.values() if self._has_stale_token(w, key_id)]
            if not behind:
                return
        names = ", ".join(f"{each['namespace']}/{each['name']}" for each in behind[:PODS_SHOWN_MAX])
        raise AgentError(f"could not renew the tokens of the pods {names}", "see their events")

    def _has_stale_token(self, worker: PodWorker, key_id: str) -> bool:
        return worker.is_running() and any(
            not worker.has_refreshed(volume)
            or self._tokens.is_signed_by_other_key(worker.uid, audience, seconds, key_id)
            for volume, audience, seconds in _projected_tokens(worker.pod)
        )


def _projected_tokens(pod: v1.Pod) -> Iterator[tuple[str, str, int]]:
    """Yield the volume name, audience and lifetime of each token."""
    for volume in pod["spec"].get("volumes") or ():
        for source in (volume.get("projected") or {}).get("sources") or ():
            if token := source.get("serviceAccountToken"):
                yield volume["name"], token.get("audience") or "", int(token.get("expirationSeconds") or TOKEN_SECONDS)
