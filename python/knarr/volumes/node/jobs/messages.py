"""What a master and an agent send each other about local volumes, as JSON.

The two may run different releases, so no key may be renamed, and a new key must be optional. Only the type checker
imports this module.
"""

from typing import NotRequired, TypedDict

from knarr.volumes.conventions.backups import Consistency
from knarr.volumes.conventions.bin_space import Disk
from knarr.volumes.disk.bin import Reason

# GET /volumes


class Directory(TypedDict):
    """A volume on a node. A string field is "" if its value is unknown."""

    name: str
    path: str
    is_present: bool
    used: int | None  # in bytes
    claim: str
    size: str
    policy: str
    storage_class: str
    access_modes: str
    origin: str
    series: str
    pod_uid: NotRequired[str]  # see `Record`
    pod_claims: NotRequired[str]
    metadata: NotRequired[str]
    files: NotRequired[int]  # known whenever `used` is known
    disk: NotRequired[str]  # a key of `disks`


class Entry(Directory):
    """An entry of the bin. Its `name` is its id."""

    volume: str  # the name that the volume had, if it is recorded
    reason: str
    time: float
    expires: float


class Disks(TypedDict):
    volumes: list[Directory]
    bin: list[Entry]
    disks: dict[str, Disk]
    new_disk: NotRequired[str]  # the disk that gets new volumes and copies; missing while it is not mounted
    has_bin: bool  # False if entries expire at once


# POST /volumeJobs/NAME


class Message(TypedDict, total=False):
    """A line of a job's response. An empty line only shows that the job still runs."""

    progress: str
    connect: str  # the secret of a channel
    key: str  # the endpoint to which the master must connect that channel
    result: object
    error: str
    hint: str


class NoResult(TypedDict):
    pass


class BackupVolume(TypedDict):
    name: str
    claim: str
    tags: list[str]


class BackupRequest(TypedDict):
    volumes: list[BackupVolume]
    token: str
    password: str


class BackupOutcome(TypedDict):
    consistency: Consistency
    snapshots: dict[str, str]  # by volume
    frozen_seconds: float
    as_of: NotRequired[float]  # The snapshots have every write before this Unix time.
    problem: str  # why the backup is only `live`; "" if the pod has asked not to be frozen


class FetchRequest(TypedDict):
    entry: str
    scratch: str
    claim: str
    used: int
    snapshot: str
    token: str
    password: str
    length: int
    is_room_checked: NotRequired[bool]  # The master has checked which entries of the bin the copy would evict.


class SparseResult(TypedDict):
    keeps_holes: bool


class PrepareRequest(TypedDict):
    source: str


class Measurement(TypedDict):
    since: int  # nanoseconds, by the sender's clock
    used: int
    files: NotRequired[int]
    largest: int  # the size of the largest file, in bytes


class BackdatedRequest(TypedDict):
    source: str
    since: int
    held: list[str]


class BackdatedTimes(TypedDict, total=False):
    times: list[int]
    earliest: int  # sent instead of `times` if that list would be too long


class SendRequest(TypedDict):
    source: str
    token: str
    held: list[str]


class SendResult(TypedDict):
    code: int


class CopyPass(TypedDict):
    """One run of rsync."""

    used: int  # 0 skips the check for free space
    final: bool
    since: NotRequired[int]  # needed unless the pass is `final`


class ReceiveRequest(CopyPass, BackdatedTimes):
    entry: str
    claim: str
    token: str
    is_room_checked: NotRequired[bool]


class UsersRequest(TypedDict):
    volume: str
    claim: str


class UsersResult(TypedDict):
    users: dict[str, str]  # the names of pods, by their uids


class HoldRequest(UsersRequest):
    purpose: str


class HoldResult(UsersResult):
    token: str


class ReleaseVolumeRequest(UsersRequest):
    forget: NotRequired[bool]


class RetireRequest(UsersRequest):
    token: str
    entry: str
    reason: Reason


class RetireResult(TypedDict):
    retired: bool


class InstallRequest(TypedDict):
    source: str
    volume: str
    record: dict[str, str]  # a `Record` of local_volumes.py
    replaced: str


class InstallResult(TypedDict):
    installed: bool


class PurgeRequest(TypedDict):
    entries: list[str]
    own: NotRequired[bool]


class PurgeResult(TypedDict):
    purged: list[str]
