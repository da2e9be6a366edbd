"""The address at which a node is reached, read from its Node."""

from collections.abc import Mapping
from typing import Any, Final

PROVIDED_ADDRESS: Final = "alpha.kubernetes.io/provided-node-ip"
"""This annotation tells a cloud controller which of the machine's addresses the node uses."""


def provided_address(node: Mapping[str, Any]) -> str | None:
    return ((node.get("metadata") or {}).get("annotations") or {}).get(PROVIDED_ADDRESS)


def node_addresses(node: Mapping[str, Any]) -> list[str]:
    """The addresses that the node itself uses, the main one first. They are not validated.

    The annotation takes precedence over the status, because a cloud controller writes the status. That controller may
    list the node's address as ExternalIP, or another interface's address as InternalIP.
    """
    if provided := provided_address(node):
        return provided.split(",")  # A kubelet may give one address of each family.
    listed = (node.get("status") or {}).get("addresses") or ()
    for kind in ("InternalIP", "ExternalIP"):
        if found := [each.get("address", "") for each in listed if each.get("type") == kind]:
            return found
    return []


def node_address(node: Mapping[str, Any]) -> str:
    """The node's main address, or ""."""
    return next(iter(node_addresses(node)), "")
