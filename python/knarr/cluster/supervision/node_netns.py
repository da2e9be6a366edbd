"""The network namespace of a cluster's node: the one in which its agent started. `knarr down` may run in another
one.

The agent writes the namespace's inode number into the data directory, then marks the namespace
(knarr.network.claim). The number is used to find the namespace again. The mark confirms that it is the right one,
because the kernel reuses the numbers of deleted namespaces.
"""

import os
import shlex
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from knarr.agent import AgentConfig, node_id, remove_leftovers
from knarr.cluster.config import Config, write_private
from knarr.cluster.paths import Paths
from knarr.cluster.refusal import Refusal
from knarr.kits.system import netns
from knarr.kits.system.presence import exists
from knarr.network import claim
lazy from knarr.network.remove import remove_network


def check_available(config: Config) -> None:
    """Raises Refusal if another node uses this network namespace, or if this node uses another namespace."""
    here, inode = netns.own_inode(), recorded_inode(config)
    if inode not in (None, here) and (there := find(config)) is not None:
        os.close(there)
        path = next(iter(netns.mount_points(inode or 0)), "")
        raise Refusal(
            f"the node of the cluster in {config.data_dir} is in another network namespace, {path or f'net:[{inode}]'}",
            f"stop it with `knarr down --data-dir {shlex.quote(str(config.data_dir))}`, or run this there"
            + (f": nsenter --net={shlex.quote(str(path))} knarr up" if path else ""),
        )
    try:
        claim.check_available(node_id_of(config), AgentConfig.bridge, holds_cluster, remove_orphaned_network)
    except claim.ClaimError as error:
        raise Refusal(error.message, error.hint) from None


@contextmanager
def hold_claim(config: Config) -> Iterator[None]:
    """Record that this process is the agent of the node in this network namespace. Raises Refusal."""
    paths = config.paths
    write_private(paths.node_netns, f"{netns.own_inode()}\n".encode())
    mark = claim.OwnerMark(node_id_of(config), config.data_dir)
    with ExitStack() as stack:
        try:
            stack.enter_context(claim.claim_namespace(mark, AgentConfig.bridge, holds_cluster, remove_orphaned_network))
        except claim.ClaimError as error:
            raise Refusal(error.message, error.hint) from None
        yield


def recorded_inode(config: Config) -> int | None:
    """The inode of the node's last known namespace; None if no agent has run since `down`."""
    try:
        return int(config.paths.node_netns.read_text())
    except FileNotFoundError, ValueError:
        return None


def find(config: Config) -> int | None:
    """A descriptor of the node's network namespace, which the caller must close; None if the namespace is gone or
    cannot be found."""
    inode = recorded_inode(config)
    descriptor = netns.find(inode) if inode is not None else None
    if descriptor is None:
        return None
    with netns.inside_namespace(descriptor):
        mark = claim.read_owner_mark()
    if mark is not None and mark.node == node_id_of(config):
        return descriptor
    os.close(descriptor)
    return None


def enter(descriptor: int | None) -> AbstractContextManager[None]:
    """Enter the node's network namespace, or an empty one if it is gone. CNI plugins need a namespace to delete a pod's
    network, and must not see another node's rules."""
    return netns.inside_new_namespace() if descriptor is None else netns.inside_namespace(descriptor)


def orphaned_node_id(directory: str) -> str:
    """The id of the node that marked this namespace, if its data in `directory` has been deleted; otherwise ""."""
    mark = claim.read_owner_mark()
    named = mark is not None and claim.OwnerMark(mark.node, directory).text() == mark.text()
    return mark.node if mark is not None and named and not holds_cluster(directory) else ""


def node_id_of(config: Config) -> str:
    return node_id(config.data_dir, config.node_name)


def holds_cluster(directory: str) -> bool:
    return exists(Paths(Path(directory)).config)


def remove_orphaned_network() -> None:
    """Remove a deleted node's network from the namespace of the current thread."""
    remove_leftovers()
    remove_network()
