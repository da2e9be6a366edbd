"""The problems that a node finds inside running containers. The node reports them in `troubles` of its pod facts."""

from typing import Literal, NamedTuple

State = Literal[
    "covered",  # On the host, a disk was mounted over the directory that the container uses.
    "detached",  # The container's disk was unmounted on the host, or its directory was deleted.
    "moved",  # The container's directory has another name on the host now.
    "full",
    "full-in-memory",  # An in-memory emptyDir is full. A program may fill it on purpose, and then overwrite in place.
    "no-inodes",
    "locked",  # While the container ran, its user lost write access to a directory that holds the user's files.
    "unwritable-empty",
    "unwritable",
    "unwritable-host-path",  # Like "unwritable-empty" or "locked", but for a read-write hostPath.
    "data-beside-claim",  # The container's claims are empty, and it has written data elsewhere.
    "files-beside-claim",  # Like the trouble above, but the files may be a cache.
    "data-in-image-volume",  # The container has written a file to its image's VOLUME path, but has no volume there.
    # The three unkept states are not faults: plans use them to warn of data loss.
    "unkept-data",  # A volume contains data, but will be deleted with the pod.
    "unkept-files",  # The volume has only files from the container's first seconds, or too many to examine.
    "unkept-nothing",
    "no-pids",
    "killed",  # A process was OOM-killed, and the container still runs.
    "killed-and-missing",  # Like "killed", and no process of the same name has started since.
    "killed-often",
    "no-network",  # The pod's network namespace has no route: its interface is gone or down, or has lost its address.
    "api-unreachable",
    "dead-address",  # The pod keeps connecting to a cluster IP that no Service has.
    "no-cluster-dns",  # The pod's configuration names a Service, but the pod's DNS servers cannot resolve it.
    "wildcard-search",  # A search domain has an address for every name.
    "empty-wildcard-search",  # In a search domain, every name exists but has no address.
    "network-untried",  # The node could not run the network checks.
    "slow",  # The examination has not ended yet.
    "hanging",  # The examination has not ended for a long time.
    "unexamined",  # The examination has failed, with the error in `detail`.
    "denied",  # The mount's file server denies access to the node's root user, but may admit the container's user.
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
