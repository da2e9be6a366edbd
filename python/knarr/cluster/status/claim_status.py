"""For `knarr status`: the claims that were deleted while a pod still runs with them. Their data can still be saved."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from knarr.cluster.api.admin_client import SECONDS_MAX, send_to_master
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.conventions.pod_claims import claim_names
from knarr.kits.objects import Object

if TYPE_CHECKING:
    from knarr.cluster.status.document import DeletedClaim

CLAIMS_SHOWN_MAX: Final = 5
_PAGE_SIZE: Final = 500


def status(config: Config) -> list[DeletedClaim]:
    """Those whose data is at stake come first."""
    with suppress(ApiError, Refusal):  # The other parts of the status report an API that fails.
        held = send_to_master(config, _held_claims, seconds=SECONDS_MAX)
        return sorted(held, key=lambda each: not each["losesData"])
    return []


async def _held_claims(client: HttpClient) -> list[DeletedClaim]:
    deleted = [each async for each in _list(client, PERSISTENT_VOLUME_CLAIMS) if _is_deleted_with_a_volume(each)]
    if not deleted:
        return []
    from knarr.diagnosis import deleted_claims  # `knarr status` starts faster without the diagnosis

    users: dict[tuple[str, str], str] = {}
    for namespace in {each["metadata"]["namespace"] for each in deleted}:
        async for pod in _list(client, PODS, namespace):
            if "deletionTimestamp" not in pod["metadata"] and pod["spec"].get("nodeName"):
                users |= {(namespace, name): pod["metadata"]["name"] for name in claim_names(pod)}
    held: list[DeletedClaim] = []
    for claim in deleted:
        namespace, name = claim["metadata"]["namespace"], claim["metadata"]["name"]
        if user := users.get((namespace, name)):
            with suppress(NotFound):
                volume = await client.get(PERSISTENT_VOLUMES, claim["spec"]["volumeName"])
                loses_data = deleted_claims.loses_data(volume)
                hint = deleted_claims.claim_hint(claim, volume)
                held.append({"claim": f"{namespace}/{name}", "pod": user, "losesData": loses_data, "hint": hint})
    return held


def _is_deleted_with_a_volume(claim: Object) -> bool:
    return "deletionTimestamp" in claim["metadata"] and bool(claim["spec"].get("volumeName"))


async def _list(client: HttpClient, resource: Resource, namespace: str = "") -> AsyncIterator[Object]:
    params = {"limit": str(_PAGE_SIZE)}
    while True:
        page = json.loads(await client.request("GET", resource.path(namespace), params=params))
        for item in page["items"]:
            yield item
        if not page["metadata"].get("continue"):
            return
        params["continue"] = page["metadata"]["continue"]


def _describe(entry: DeletedClaim) -> str:
    outcome = "its data is deleted when that pod is" if entry["losesData"] else "its volume is retained"
    return f"the claim {entry['claim']} was deleted while pod {entry['pod']} uses it; {outcome}"


def lines(claims: list[DeletedClaim]) -> list[str]:
    texts = [_describe(each) for each in claims[:CLAIMS_SHOWN_MAX]]
    if (hidden := len(claims) - CLAIMS_SHOWN_MAX) > 0:
        texts.append(f"{hidden} more deleted claims are in use: see `knarr why -A`")
    return [f"warning     {each}" for each in texts]


def problem(claims: list[DeletedClaim]) -> Refusal | None:
    return next((Refusal(_describe(each), each["hint"]) for each in claims if each["losesData"]), None)
