"""Removes the pods of a node whose data directory was deleted. No runtime knows their sandboxes any more.

So this module looks at what is still running. It finds shims by the socket in their command line, the pods' processes
by their cgroup, and the pods' network namespaces by the bridge that they are attached to.
"""

import logging
import os
import signal

from knarr.kits import tree
from knarr.kits.polling import Polls
from knarr.kits.system.process import find_by_arguments
from knarr.network.linux.links import ip, ip_json, list_links

from ..config import AgentConfig
from ..daemons.containerd import Containerd
from ..daemons.docker import remove_orphaned_containers
from ..host.cgroups import Cgroups
from ..runtime import RuntimeCallError
from . import leftovers
from .teardown import remove_folders

log = logging.getLogger(__name__)

LINK_REMOVAL_SECONDS_MAX = 5.0
"""How long to wait for the pods' links to vanish. The kernel destroys namespaces in the background."""


def remove_lost_node(config: AgentConfig, node: str) -> None:
    """Remove the node's processes, cgroups, network and directories. Blocks. Raises OSError.

    node: the id of the node. The id cannot be computed here, because the node's name was lost with the data.
    """
    own = Containerd(config)
    for process in find_by_arguments(b"--config", os.fsencode(own.config_file)):
        process.signal(signal.SIGKILL)
    own.kill_shims()
    try:
        remove_orphaned_containers(node)
    except RuntimeCallError as error:
        log.warning("could not remove containers from Docker", extra={"error": error})
    Cgroups.detect().remove_node(node)
    for name in namespaces_on_bridge(config.bridge):
        ip("netns", "delete", name, tolerate="No such file")
    for _ in Polls(LINK_REMOVAL_SECONDS_MAX, 0.05):
        if not list_links("show", "master", config.bridge):
            break
    leftovers.remove(config)
    remove_folders(config)
    try:
        tree.remove(config.data_dir / "agent")
    except OSError as error:
        log.warning("could not remove the agent's directory", extra={"error": error})


def namespaces_on_bridge(bridge: str) -> set[str]:
    """Return the names of the network namespaces that are attached to the bridge."""
    numbers = {link.get("link_netnsid") for link in list_links("show", "master", bridge)}
    return {known["name"] for known in ip_json("netns", "list-id") if known["nsid"] in numbers and "name" in known}
