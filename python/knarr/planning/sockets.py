"""Asks the nodes of the real cluster on which ports pods listen."""

from __future__ import annotations

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.diagnosis.pod_facts import Listener, fetch_facts


def read_sockets(real: HttpClient, node: str, namespace: str) -> dict[str, list[Listener]]:
    """The sockets of the pods of a namespace on a node, by uid. A pod is left out if they are not known."""
    try:
        facts = finish(fetch_facts(real, node, namespace))
    except ApiError, ValueError, TypeError, KeyError, AttributeError:  # Only knarr's nodes answer.
        return {}
    return {uid: each.listeners for uid, each in facts.items() if each.listeners is not None and not each.redirects}
