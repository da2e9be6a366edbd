"""The problems that a node finds inside running containers. The node reports them in `troubles` of its pod facts."""

from __future__ import annotations

from typing import Literal, NamedTuple

State = Literal[
    "covered",  # A disk was mounted on the host over the directory that the container has.
    "detached",  # The container's disk was unmounted on the host, or its directory was deleted.
    "moved",  # The container's directory has another name on the host now.
    "full",
    "full-in-memory",  # An emptyDir in memory, which a program may fill on purpose and then write in place.
    "no-inodes",
    "locked",  # While the container ran, its user lost write access to a directory that holds the user's files.
    "unwritable-empty",
    "unwritable",
    "unwritable-host-path",  # The user cannot write to a read-write hostPath, which is empty or "locked" as above.
    "data-beside-claim",  # The container's claims are empty, and it has written data elsewhere.
    "files-beside-claim",  # Like the trouble above, but the files may be a cache.
    "data-in-image-volume",  # The container has written a file to its image's VOLUME, which no volume replaces.
    # The three unkept states are not faults: plans use them to warn of data loss.
    "unkept-data",  # A volume that is deleted with the pod contains data.
    "unkept-files",  # The volume has only files from the container's first seconds, or too many to examine.
    "unkept-nothing",
    "no-pids",
    "killed",  # A process was killed for memory, and the container lives on.
    "killed-and-missing",  # No process of that name has started since.
    "killed-often",
    "no-network",  # The pod's network namespace has no route: its interface is gone or down, or has lost its address.
    "api-unreachable",
    "dead-address",  # The pod keeps connecting to a cluster IP that no Service has.
    "no-cluster-dns",  # The pod's DNS servers do not know a Service that it is configured with.
    "wildcard-search",  # A search domain has an address for every name.
    "empty-wildcard-search",  # In a search domain, every name exists but has no address.
    "network-untried",  # The node could not run the network checks.
    "slow",  # The examination has not ended yet.
    "hanging",  # The examination has not ended for a long time.
    "unexamined",  # The examination has failed, with the error in `detail`.
    "denied",  # The mount's file server denies the node's root, but may admit the container's user.
]


class Trouble(NamedTuple):
    """Something that is wrong inside a container.

    path: the path in the container.
    claim: the claim's name, if the volume is a claim.
    detail: the path on the host, the user, the limit of processes, or the file, process, address or name concerned.
    A reader ignores states that it does not know.
    """

    state: State
    container: str = ""
    path: str = ""
    claim: str = ""
    detail: str = ""
