"""The responses of knarr's own routes, as types. Only type checkers read this file: import it under TYPE_CHECKING."""

from typing import Any, NotRequired, TypedDict

from knarr.apiserver.upgrade import Upgrade

class Member(TypedDict):
    id: int
    name: str
    address: str  # the address of the member's Raft port
    voter: bool
    leads: bool
    heard: bool
    lag: int | None  # Only the leader knows the lag.
    level: NotRequired[int | None]  # the highest feature level that the member supports; None while it is not connected

class Standing(TypedDict):
    """The state of the master that responds."""

    member: int
    term: int
    leader: int | None
    leads: bool
    serves: bool
    alone: bool
    removed: NotRequired[bool]
    level: int
    applied: NotRequired[int]  # only with the embedded store
    lostEntry: NotRequired[int | None]

class EtcdMember(TypedDict):
    address: str
    healthy: bool
    leads: bool
    version: str
    bytes: int
    problem: str

class Quota(TypedDict):
    used_bytes: int
    quota_bytes: int
    event_bytes: int
    event_bytes_max: int
    master: str
    is_set: bool

class Members(TypedDict, total=False):
    """GET /knarr/v1/members."""

    cluster: str
    members: list[Member]
    standing: Standing
    etcd: list[EtcdMember] | None
    log_bytes: int
    live_bytes: int
    slow_sync_seconds: float  # only while the disk of this master is slow
    group: dict[str, Any] | None
    quota: Quota
    upgrade: Upgrade  # present only while an upgrade is unfinished

class MasterAddress(TypedDict):
    """An item of GET /knarr/v1/masters."""

    name: str
    address: str

class AuditBackend(TypedDict):
    """An item of GET /knarr/v1/audit."""

    name: str
    destination: str
    events: int
    lost: int
    waitingBytes: int
    gapBeforeStart: NotRequired[dict[str, str] | None]
    error: str

class LoginProvider(TypedDict):
    """An item of GET /knarr/v1/login."""

    issuer: str
    keys: int
    error: str

class Security(TypedDict, total=False):
    """GET /knarr/v1/security."""

    fingerprints: dict[str, str]
    manifestErrors: list[str]
