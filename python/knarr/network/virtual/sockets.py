"""Chooses between ARP and neighbour discovery."""

from knarr.network.family import IPV6, family_of
from knarr.network.virtual.arp import ArpSocket
from knarr.network.virtual.link import Link, LinkSocket
lazy from knarr.network.virtual.ndp import NeighbourSocket


def open_socket(link: Link) -> LinkSocket:
    """The socket for the family of the link's subnet. Raises OSError."""
    if family_of(link.host) is not IPV6:
        return ArpSocket(link)
    return NeighbourSocket(link)
