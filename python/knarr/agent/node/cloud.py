"""What the Node needs for an external cloud controller.

Source: Kubernetes, `initialNode` in pkg/kubelet/kubelet_node_status.go, `NodeAddress` in nodestatus/setters.go.
"""

from collections.abc import Mapping
from typing import Any

from knarr.conventions.node_address import PROVIDED_ADDRESS, provided_address

from ..config import AgentConfig


def annotations_patch(config: AgentConfig, node: Mapping[str, Any]) -> dict[str, str | None]:
    wanted = config.node_ip if config.settings.cloud_provider == "external" else None
    return {} if provided_address(node) == wanted else {PROVIDED_ADDRESS: wanted}


def owns_addresses(config: AgentConfig, node: Mapping[str, Any]) -> bool:
    """Whether the Node's addresses are left to the cloud controller. If the host's address has changed, the agent
    reports the new address once."""
    has_moved = provided_address(node) not in (None, config.node_ip)
    is_external = config.settings.cloud_provider == "external"
    return is_external and not has_moved and bool((node.get("status") or {}).get("addresses"))


def spec_patch(config: AgentConfig, node: Mapping[str, Any]) -> dict[str, str]:
    """The patch that gives the Node its provider ID. A provider ID can be set only once."""
    is_missing = config.settings.provider_id and not (node.get("spec") or {}).get("providerID")
    return {"providerID": config.settings.provider_id} if is_missing else {}
