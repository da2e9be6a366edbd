"""Removes a node's network at `knarr down`. When only the agent stops, the service proxy and cluster DNS leave the
network in place, so that connections survive a restart."""

from contextlib import closing

from knarr.network import firewall
from knarr.network.connection_shares import ConnectionTable
from knarr.network.dns import DnsTable
from knarr.network.linux.addresses import remove_virtual
from knarr.network.linux.links import LINK, ip
from knarr.network.nft import Nft, ServiceTable
from knarr.network.pod_routes import routing
from knarr.network.pod_routes.tunnel_guard import TunnelGuardTable
from knarr.network.policy.link_local import LinkLocalTable
from knarr.network.policy.port_guard import PortGuardTable
from knarr.network.policy.table import PolicyTable
from knarr.network.ufw import UfwTable


def remove_network() -> None:
    """Delete tables, routes and links of this network namespace. Idempotent. Raises OSError, NftError."""
    remove_virtual()
    with closing(Nft()) as nft:
        for table in (ServiceTable, PolicyTable, PortGuardTable, DnsTable, ConnectionTable, UfwTable):
            nft.remove(f"{table.family} {table.name}")
        for name in (ServiceTable.name, PolicyTable.name, LinkLocalTable.name, UfwTable.name):
            nft.remove(f"ip6 {name}")
    firewall.remove()
    routing.remove()
    with closing(Nft()) as nft:  # Remove the tunnel's guard only after the tunnel is gone.
        nft.remove(f"{TunnelGuardTable.family} {TunnelGuardTable.name}")
    ip("link", "del", LINK, tolerate="Cannot find device")
