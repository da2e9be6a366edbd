"""Everything that connects to a node takes the same address from its Node, whatever a cloud controller lists."""

import pytest
from knarr.agent.images.peers import node_server_url
from knarr.agent.node.duplicate import foreign_address
from knarr.apiserver.usage import agent_address
from knarr.conventions.node_address import PROVIDED_ADDRESS
from knarr.network.pod_routes.routes import parse_peer

OWN, OTHER = "192.0.2.7", "10.0.0.7"


@pytest.mark.parametrize(
    ("provided", "listed"),
    [
        ("", {"ExternalIP": OTHER, "InternalIP": OWN}),
        ("", {"Hostname": "n", "ExternalIP": OWN}),
        (OWN, {"Hostname": "n", "ExternalIP": OWN}),
        (OWN, {"InternalIP": OTHER, "ExternalIP": OWN}),
        (f"{OWN},2001:db8::7", {}),
    ],
)
def test_all_readers_agree_on_the_address(provided, listed):
    node = {
        "metadata": {"name": "n", "annotations": {PROVIDED_ADDRESS: provided} if provided else None},
        "spec": {"podCIDR": "10.244.1.0/24"},
        "status": {
            "addresses": [{"type": kind, "address": address} for kind, address in listed.items()],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
        },
    }
    assert agent_address(node) == (OWN, 10250)
    assert node_server_url(node) == f"https://{OWN}:10250"
    assert str(parse_peer(node).address) == OWN
    assert foreign_address(node, OWN) == ""
    assert foreign_address(node, OTHER) == OWN
