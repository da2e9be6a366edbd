"""Suggests the object that a user may have meant."""

from collections.abc import Iterable
from contextlib import suppress
from difflib import get_close_matches
from typing import Final

from knarr.client import resources
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import ConfigError
from knarr.client.protocol import Resource
from knarr.client.wire import finish
from knarr.client.workload_resources import workload_resources
from knarr.codec import json_loads
from knarr.conventions.workload_kinds import BATCH_KINDS, ROLLOUT_KINDS
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Session

_METADATA: Final = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json"
WORKLOADS: Final = (*workload_resources((*ROLLOUT_KINDS, *BATCH_KINDS)), resources.PODS)


def similar_workload(session: Session, name: str) -> str:
    """Given a bare name, suggest a workload or pod, such as `deployment/web`.

    Returns "" if nothing matches or the server is unavailable.
    """
    try:
        return similar_object(session.http, WORKLOADS, session.namespace, name)
    except ApiError, CommandError, ConfigError, OSError:
        return ""


def similar_object(http: HttpClient, resources: Iterable[Resource], namespace: str, name: str) -> str:
    """The `kind/name` with the most similar name, or "". Reads one page of each kind that the user may list."""
    found: dict[str, str] = {}
    for resource in resources:
        with suppress(ApiError):
            body = finish(http.request("GET", resource.path(namespace), params={"limit": "500"}, accept=_METADATA))
            for item in json_loads(body).get("items") or ():
                found.setdefault(item["metadata"]["name"], resource.kind.lower())
    return next((f"{found[each]}/{each}" for each in get_close_matches(name, found, 1)), "")
