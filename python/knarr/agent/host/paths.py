"""Finds the CNI plugins. The supervisor uses this module too, so it imports nothing heavy."""

from pathlib import Path

from knarr.kits.system.presence import exists

from ..errors import AgentError

START_CHECK_RECORD = "agent/start-check.json"  # in the data directory; `node/start_check.py` writes it
CNI_PLUGINS = ("bridge", "host-local", "loopback", "portmap")
COPIES_FILE = ".knarr-copies"
"""This file marks a node's own directory of plugins, and lists those that are copies."""


def cni_bin_dir(candidates: tuple[str, ...]) -> str:
    """The first folder that has all required plugins. Raises AgentError if there is none."""
    complete = [each for each in candidates if all(exists(Path(each) / plugin) for plugin in CNI_PLUGINS)]
    complete = [each for each in complete if not exists(Path(each) / COPIES_FILE)]
    if complete:
        # If several paths lead to the same directory, take the last. The first path may be a temporary bind mount of
        # another cluster.
        return [each for each in complete if Path(each).samefile(complete[0])][-1]
    raise AgentError(
        f"no CNI plugins ({', '.join(CNI_PLUGINS)}) in {' or '.join(candidates)}",
        "apt-get install containernetworking-plugins",
    )
