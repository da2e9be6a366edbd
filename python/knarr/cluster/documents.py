"""The shapes of the JSON documents that a host stores, sends or prints.

Import this module only under `TYPE_CHECKING`, so that it costs no process any memory. Some documents declare all keys
as optional, because those documents may be empty or come from an earlier release.
"""

from typing import Any, NotRequired, TypedDict


class RoleEntry(TypedDict, total=False):
    """A running role in run/state.json."""

    pid: int
    started: int  # In clock ticks since the boot.
    boot: str
    ready: bool
    restarts: int
    version: str


class SupervisorState(TypedDict, total=False):
    """run/state.json"""

    supervisor: dict[str, Any] | None  # See `Process.to_json`.
    version: str
    announced: bool  # Whether the supervisor has announced that all roles are ready.
    stopping: bool
    config: str  # The `repr` of the settings.
    server: str
    roles: dict[str, RoleEntry]


class StartReport(TypedDict, total=False):
    """What a role or a detached supervisor writes to its pipe: that it is ready, or why it refuses to start."""

    ready: bool
    version: str
    refused: str
    hint: str


class ChildError(TypedDict, total=False):
    """What a short-lived child reports; empty if it has succeeded."""

    message: str
    hint: str


CertificateStamp = TypedDict(
    "CertificateStamp", {"version": int, "for": str, "at": float, "files": dict[str, str], "due": NotRequired[bool]}
)
"""pki/checked.json: for which settings and when the certificates were checked, the digests of their files, and whether
a node has to renew them."""


class SignedRotation(TypedDict):
    """pki/rotation.state, and its copy in the Secret."""

    state: str  # A `Rotation` as JSON.
    signature: str  # Base64.


class JoinRequest(TypedDict, total=False):
    """The body of POST /knarr/v1/join."""

    settingsOnly: bool  # Asks for the settings, without joining.
    knownSettings: list[str]
    name: str
    address: str
    requests: dict[str, str]  # A node's signing requests, by the name of the certificate.
    member: str  # A master's address for replication. The following keys are also for masters only.
    raftCA: bool
    featureLevel: int
    replaces: bool
    security: dict[str, str]  # The fingerprints of the joining host's security settings.


class EtcdAccess(TypedDict):
    """How a joining master reaches etcd. Both fields are keyed by the names of settings."""

    settings: dict[str, Any]
    files: dict[str, str]


class Ipv6InEffect(TypedDict, total=False):
    pods: list[str]
    services: list[str]
    nodePrefix: int


class JoinReply(TypedDict, total=False):
    """The response to POST /knarr/v1/join."""

    settings: dict[str, Any]
    ipv6: Ipv6InEffect  # Only with `settingsOnly`.
    masters: list[str]
    group: object  # See `parse_group`.
    certificates: dict[str, str]  # For a node, by name.
    authorities: str  # For a node. The following keys are for masters.
    security: dict[str, Any]
    keys: dict[str, str]  # The files for `pki`.
    encryptionKeys: str
    invitation: str  # Base64.
    store: EtcdAccess


class RenewalRequest(TypedDict):
    """The body of POST /knarr/v1/certificates."""

    address: str
    requests: dict[str, str]


class RenewalReply(TypedDict):
    certificates: dict[str, str]


class LaggardEntry(TypedDict):
    kind: str
    name: str
    reason: str


class RotationStatus(TypedDict):
    """The output of `knarr keys status -o json`."""

    stage: str | None
    keys: list[str]
    started: str | None
    behind: list[LaggardEntry]


class SecretCounts(TypedDict):
    currentKey: int
    olderKeys: int
    plain: int


class MasterEncryption(TypedDict):
    name: str
    down: bool
    pending: str  # What the master has yet to do.
    problem: str
    plainCopies: list[str]


class EncryptionStatus(TypedDict, total=False):
    """The response to GET /knarr/v1/encryption."""

    enabled: bool
    key: str
    finished: bool
    keyFile: str
    secrets: SecretCounts
    masters: list[MasterEncryption]
