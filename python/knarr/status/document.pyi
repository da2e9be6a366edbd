"""What `knarr status` reads, as types. The keys of `Status` are public: `host_status.to_json` prints them.

Only type checkers read this file: import it under TYPE_CHECKING.
"""

from typing import NotRequired, TypedDict

from knarr.cluster.api.documents import AuditBackend, EtcdMember, LoginProvider, Member, Members
from knarr.cluster.documents import EncryptionStatus
from knarr.ingress.documents import IngressStatus
from knarr.manifests.state import ManifestError

class Problem(TypedDict, total=False):
    """A problem has both keys, or neither."""

    message: str
    hint: str

class Node(TypedDict):
    name: str
    address: str
    ready: bool
    reason: NotRequired[str]
    failingTasks: NotRequired[str]
    pressures: NotRequired[list[str]]
    diskShortage: NotRequired[str]
    unusedImages: NotRequired[str]
    namespacesBeyondShare: NotRequired[str]
    largestClaims: NotRequired[str]

class Role(TypedDict):
    pid: int | None
    running: bool
    memoryBytes: int
    cpuSeconds: float
    restarts: int
    version: NotRequired[str]
    stopping: NotRequired[bool]
    starting: NotRequired[str]  # the last line of the role's log

class Count(TypedDict):
    total: int
    tooOld: NotRequired[list[str]]  # the nodes whose knarr is too old
    ready: NotRequired[int]
    completed: NotRequired[int]

class Counts(TypedDict, total=False):
    nodes: Count
    pods: Count

class Expiring(TypedDict):
    message: str
    hint: str
    expires: str
    fails: bool

class Master(TypedDict):
    name: str
    address: str
    problem: str

class Store(TypedDict):
    url: str
    members: list[EtcdMember]

class SecurityStatus(TypedDict):
    differences: dict[str, list[str]]  # the keys that differ, by master
    notCompared: list[str]
    manifestErrors: NotRequired[list[str]]
    changedFiles: NotRequired[list[str]]
    exposedFiles: NotRequired[list[str]]

class Parts(TypedDict):
    disabled: list[str]
    conflicts: dict[str, str]
    pending: list[str]
    logsNotSent: bool
    stubDomainsIgnored: bool
    podTraffic: NotRequired[Problem]
    awaitsCloud: NotRequired[bool]
    otherProviderID: NotRequired[str]

class ManifestFile(TypedDict):
    path: str
    pending: bool
    errors: list[ManifestError]

class Manifests(TypedDict, total=False):
    """The state of the manifests; empty without a manifests directory."""

    directory: str
    exists: bool
    files: list[ManifestFile]

class DeletedClaim(TypedDict):
    claim: str
    pod: str
    losesData: bool
    hint: str

class BackupFile(TypedDict):
    file: str
    bytes: int
    ageSeconds: int

class Backups(TypedDict):
    clusterId: str
    directory: str
    schedule: str
    encrypted: bool
    last: BackupFile | None
    fallback: BackupFile | None
    lastIsGone: bool
    nextInSeconds: int | None
    problem: Problem | None

class VolumeBackup(TypedDict):
    claim: str
    volume: str
    state: str
    summary: str
    ageSeconds: int | None
    consistency: str
    error: str
    hint: str

class VolumeBackups(TypedDict, total=False):
    """The state of the volumes' backups; empty without local volumes."""

    masters: list[str]
    stalled: str
    counts: dict[str, int]  # by verdict
    volumes: list[VolumeBackup]

class ForgottenVolume(TypedDict):
    name: str
    node: str
    namespace: str
    claim: str
    holdsClaim: bool

VirtualAddress = TypedDict(
    "VirtualAddress",
    {
        "address": str,
        "for": str,
        "holder": str,
        "candidates": list[str],
        "waiting": NotRequired[str],
        "conflict": NotRequired[str],
    },
)

class Ipv6(TypedDict):
    podRanges: list[str]
    serviceRanges: list[str]
    address: str  # This host's IPv6 address, if it has one.
    server: str  # The URL at which this master serves on IPv6, if it does.
    serverFailure: NotRequired[str]
    nodeRangesTaken: int
    nodeRangesCapacity: int
    problem: Problem

class PodRangeShortage(TypedDict):
    taken: int
    capacity: int

class KeyRotation(TypedDict, total=False):
    keyRotation: str

class HistoryGap(TypedDict):
    since: str
    until: str

class HistoryStatus(TypedDict, total=False):
    """The state of the history; empty if it is unknown. While the history is off, it has only the first three keys."""

    enabled: bool
    problem: str
    setAside: list[str]  # the directories with what was recorded before the history was switched off
    bytes: int
    bytesMax: int
    copying: bool  # whether the history is being copied from other masters
    begins: str
    detailsSince: str
    gaps: list[HistoryGap]

class Status(TypedDict):
    version: str
    dataDir: str
    server: str
    node: Node
    role: str
    kubeconfig: str | None
    ready: bool
    roles: dict[str, Role]
    counts: Counts
    certificates: dict[str, str]
    keyRotation: NotRequired[str]
    members: list[Member]
    masters: list[Master]
    cluster: Members  # without `members` and `etcd`
    store: Store
    audit: list[AuditBackend]
    encryption: EncryptionStatus  # empty if the state is unknown
    history: HistoryStatus
    security: SecurityStatus
    login: list[LoginProvider]
    parts: Parts
    manifests: Manifests
    ingress: IngressStatus
    backups: Backups | None
    volumeBackups: VolumeBackups
    forgottenVolumes: list[ForgottenVolume]
    virtualAddresses: list[VirtualAddress]
    podRangeShortage: PodRangeShortage | None
    ipv6: Ipv6 | None
