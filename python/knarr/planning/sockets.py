"""Asks the real cluster's nodes which ports their pods listen on."""

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.diagnosis.pod_facts import Listener, fetch_facts


def read_sockets(real: HttpClient, node: str, namespace: str) -> dict[str, list[Listener]]:
    """The sockets of a namespace's pods on one node, by pod uid. A pod whose sockets are unknown is left out."""
    try:
        facts = finish(fetch_facts(real, node, namespace))
    except ApiError, ValueError, TypeError, KeyError, AttributeError:  # Only knarr's nodes answer.
        return {}
    return {uid: each.listeners for uid, each in facts.items() if each.listeners is not None and not each.redirects}
