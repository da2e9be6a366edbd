"""The JSON that tasks store and that `knarr volume list -o json` prints. Only the type checker imports this module."""

from typing import Any, Literal, NotRequired, TypedDict

from knarr.volumes.conventions.backups import Verdict
from knarr.volumes.conventions.verdicts import State
from knarr.volumes.node.jobs import messages

Options = TypedDict(
    "Options",
    {
        "scheduled": bool,  # backup
        "of": str,  # restore: the claim whose data is restored
        "from": str,  # restore
        "stop_pods": bool,  # restore
        "only": bool,  # restore: skip the other claims of the same moment. `knarr undo` omits it, which means True.
        "again": bool,  # restore: go ahead even if this repeats the last restore
        "lost_host": str,  # restore: only while the volume is still on this host
        "accept": list[str],  # restore, move: see room.py
        "node": str,  # restore, move, discard
        "directory": str,  # discard
        "claim": str,  # list-backups
        "prefix": str,  # list-backups
        "lookup": bool,  # list-backups: see backup_lookup.py
        "entries": dict[str, list[str]],  # purge: by node
    },
    total=False,
)
ClaimDetail = Literal["size", "storage_class", "access_modes", "policy"]
SourceDetail = Literal[ClaimDetail, "metadata"]
"""Release 0.5 records no `metadata`; see volumes/disk/claim_metadata.py."""
Tag = Literal[
    SourceDetail, "cluster", "origin", "series", "consistency", "used", "files", "length", "group", "claims", "moment"
]
"""The names of a snapshot's tags. backup.py and volumes/node/jobs/backup.py write them."""


class Answer(TypedDict, total=False):
    """What a request needs to get past a `Question`."""

    options: Options  # The user must agree to these options.
    claims: list[str]


class Reservation(TypedDict):
    """A `Need` of room.py, as other tasks see it."""

    node: str
    amount: list[int]
    copies: list[str]
    sources: list[str]


class SavedSource(TypedDict):
    """A `Source` of sources.py."""

    kind: Literal["bin", "backup", "directory"]
    id: str
    claim: str
    node: str
    time: float
    used: int
    origin: str
    note: str
    cluster: str
    series: str
    length: int
    details: dict[SourceDetail, str]


class SavedLineage(TypedDict):
    origin: str
    series: str


class MasterEntry(TypedDict):
    address: str
    location: str
    policy: NotRequired[dict[str, Any]]  # see `policy_of` in masters.py
    holder: NotRequired[str]  # see `holder_of` in location.py


# What the agents report, with the name of the node


class Item(messages.Directory):
    node: str


class BinItem(messages.Entry):
    node: str


# The output of `knarr volume list`


class NewestBackup(TypedDict):
    state: Verdict
    time: str
    id: str
    consistency: str
    error: str
    hint: str
    intervalSeconds: int  # 0 if the claim follows the schedule


class VolumeRow(TypedDict):
    claim: str
    verdict: State
    volume: str
    node: str
    nodeHasLeft: bool
    path: str | None
    missing: bool
    used: int | None
    requested: str
    backup: NewestBackup


class EntryRow(TypedDict):
    id: str
    claim: str
    node: str
    path: str
    used: int | None
    reason: str
    time: str
    expires: str


class DirectoryRow(TypedDict):
    directory: str
    claim: str
    node: str
    path: str
    used: int | None


class TaskRow(TypedDict):
    claim: str
    operation: str
    phase: str
    text: str


class Listing(TypedDict):
    volumes: list[VolumeRow]
    bin: list[EntryRow]
    unclaimed: list[DirectoryRow]
    tasks: list[TaskRow]
    faults: list[dict[str, Any]]  # as from `Finding.to_dict`
    unreachable: dict[str, str]  # why a node could not be asked


class BackupRow(TypedDict):
    claim: str
    id: str
    time: str
    used: int
    consistency: str
    node: str
    cluster: str
    data: str
