"""Records which node uses a network namespace. The bridge, the Service table and the DNS link have fixed names, so two
nodes cannot share a namespace.

There are two marks. Both are in the namespace itself and disappear with it:

    a socket  `@knarr-node`. The agent binds it, and the kernel releases it when the agent exits or crashes
    an alias  on the DNS link, "NODE DIRECTORY". The agent creates it, and `knarr down` removes it after everything
              else. So the alias exists as long as pods may run, with or without an agent

    alias         socket  directory has       pods on  result
                          a cluster          the bridge
    ours          any     yes                any       ours, from an earlier run
    ours          any     no                 yes       pods of a cluster whose data is gone: refused
    another's     bound   any                any       another node's, which is running: refused
    another's     free    yes                any       another node's, stopped or crashed: refused
    another's     free    no                 yes       pods of a cluster whose data is gone: refused
    another's     free    no                 no        free
    none          bound   -                  any       another node is starting: refused
    none          free    -                  yes       pods that no node created: refused
    none          free    -                  no        free
"""

import errno
import os
import shlex
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from knarr.kits.polling import Polls
from knarr.network.linux.links import LINK, ip, list_links

SOCKET = "knarr-node"
ALIAS_BYTES_MAX = 255
"""The kernel's limit for a link alias. Longer marks are truncated. The node's id alone identifies the owner."""
LOCK_WAIT_SECONDS_MAX = 2.0
"""How long to wait for the socket of an agent that is just ending."""


class ClaimError(Exception):
    """Another node uses this namespace."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint


@dataclass(frozen=True)
class OwnerMark:
    """Identifies the node that owns a network namespace: the node's unique id, and its cluster's data directory.

    Error messages show the directory.
    """

    node: str
    directory: str

    def text(self) -> str:
        whole = os.fsencode(f"{self.node} {self.directory}")
        return whole[:ALIAS_BYTES_MAX].decode(errors="ignore")

    @staticmethod
    def parse(text: str) -> OwnerMark | None:
        node, _, directory = text.partition(" ")
        return OwnerMark(node, directory) if node and directory else None


@dataclass(frozen=True)
class NamespaceState:
    """The evidence of whether a node uses a network namespace."""

    mark: OwnerMark | None = None
    bound: bool = False  # an agent holds the socket
    data: bool = False  # the mark's directory contains a cluster
    used: bool = False  # pods are attached to the bridge
    empty: bool = True  # neither the DNS link nor the bridge exists


def check_ownership(state: NamespaceState, node: str, bridge: str) -> bool:
    """Whether this node already owns the namespace; False if it is free. Raises ClaimError if it is taken."""
    mark = state.mark
    elsewhere = "or run this one in another network namespace"
    if mark is None:
        if state.bound:
            raise ClaimError(
                "this network namespace already has a node",
                f"`ss -xap` shows the process that holds @{SOCKET}: stop it, {elsewhere}",
            )
        if state.used:
            raise ClaimError(
                f"bridge {bridge} of this network namespace is in use",
                f"`ip link show master {bridge}` shows what uses it: stop that, {elsewhere}",
            )
        return False
    where = mark.directory
    end = f"`knarr down --data-dir {shlex.quote(str(mark.directory))}`, {elsewhere}"
    if mark.node != node and (state.bound or state.data):
        raise ClaimError(f"the node of the cluster in {where} uses this network namespace", f"stop it with {end}")
    if state.used and not state.data:
        raise ClaimError(
            f"pods of the deleted cluster in {where} are still running in this network namespace",
            f"stop them with {end}",
        )
    return mark.node == node and state.data


def read_owner_mark() -> OwnerMark | None:
    """Read which node owns the current thread's network namespace, from the DNS link's alias."""
    return next((OwnerMark.parse(str(link.get("ifalias", ""))) for link in list_links("show", "dev", LINK)), None)


def read_state(bridge: str, holds_cluster: Callable[[str], bool]) -> NamespaceState:
    """The state of the current thread's namespace."""
    links = {link["ifname"]: link for link in list_links("show")}
    mark = OwnerMark.parse(str(links.get(LINK, {}).get("ifalias", "")))
    return NamespaceState(
        mark,
        bound=is_agent_socket_bound(),
        data=mark is not None and holds_cluster(mark.directory),
        used=any(link.get("master") == bridge for link in links.values()),
        empty=LINK not in links and bridge not in links,
    )


def is_agent_socket_bound() -> bool:
    """Whether an agent is running in the namespace. /proc shows the leading NUL of an abstract socket as `@`."""
    rows = Path("/proc/thread-self/net/unix").read_text(errors="replace").splitlines()
    return any(row.endswith(f" @{SOCKET}") for row in rows)


def check_available(node: str, bridge: str, holds_cluster: Callable[[str], bool], clear: Callable[[], None]) -> None:
    """Check, before anything is created, that this node may use the current thread's namespace.

    holds_cluster(directory): whether it contains a cluster's data. clear(): remove leftovers that belong to nobody.
    Raises ClaimError.
    """
    state = read_state(bridge, holds_cluster)
    if not check_ownership(state, node, bridge) and not state.empty:
        with lock_namespace():
            clear()


@contextmanager
def claim_namespace(
    mark: OwnerMark, bridge: str, holds_cluster: Callable[[str], bool], clear: Callable[[], None]
) -> Iterator[None]:
    """Mark this thread's namespace as the node's. The mark outlives the process. Raises ClaimError, OSError."""
    with lock_namespace():
        # Treat the socket as free, because this process has just bound it.
        state = replace(read_state(bridge, holds_cluster), bound=False)
        if not check_ownership(state, mark.node, bridge):
            if not state.empty:
                clear()
            ip("link", "add", LINK, "type", "bridge")
            ip("link", "set", LINK, "alias", mark.text())
        yield


@contextmanager
def lock_namespace() -> Iterator[None]:
    """Bind the abstract socket, as a lock on the namespace. Raises ClaimError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as holder:
        for _ in Polls(LOCK_WAIT_SECONDS_MAX, 0.05):
            try:
                holder.bind(f"\0{SOCKET}")
                break
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
        else:
            check_ownership(NamespaceState(read_owner_mark(), bound=True), "", "")  # This always raises.
        yield
