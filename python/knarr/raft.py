"""A replicated store for your own programs: the same engine that knarr's masters use.

The members of a group have the same keys and values. An acknowledged write is on the disks of a majority, so any
minority may die at any moment. Every member serves reads and writes; the group elects its leader by itself.

    first = Member.open("data/a", "a", "127.0.0.1:7000")                       # creates a group
    invitation = first.invite("b", "127.0.0.1:7001")                           # in another process:
    second = Member.open("data/b", "b", "127.0.0.1:7001", invitation)
    second.propose({"color": b"blue"})
    first.read("color")                                                        # (b"blue", 2)

All calls may wait for other members, and release the GIL meanwhile. In asyncio, call them through
`asyncio.to_thread`. docs/guides/raft.md has an example, a dictionary that several processes share.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import ip_address
from os import PathLike
from typing import Any, Self

from knarr import _core
from knarr._arguments import check_mapping, check_number, warn_caller, wrong_shape

Path = str | PathLike[str]
WATCH_SECONDS = 3600.0


class NoLeader(ConnectionError):
    """No majority of the members can be reached; nothing was written or read."""


class OutcomeUnknown(TimeoutError):
    """The leader was lost during the call: the change may have been made, or may still be made."""


class Conflict(Exception):
    """A key did not have the expected revision; nothing was changed."""


class TooOld(Exception):
    """The changes since that revision are no longer available: read everything again, and watch from there."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The PEM files of a member."""

    ca: Path  # the CA of all members
    certificate: Path  # must have the organization `knarr:masters`, and the member's address among its names
    key: Path


@dataclass(frozen=True, slots=True)
class Change:
    """A change to one key at a revision. `value` is None if the key was deleted."""

    revision: int
    key: str
    value: bytes | None


class Member:
    """One member of a group. `Member.open` creates or opens it; `close`, or the end of a `with` block, stops it."""

    def __init__(self, store: _core.Store) -> None:
        self.store = store
        self.records = _core.Records(store)

    @classmethod
    def open(
        cls, path: Path, name: str, address: str, invitation: bytes | None = None, tls: TlsFiles | None = None
    ) -> Self:
        """Open the member in directory `path`.

        address: the IP:PORT at which the member listens, and at which the other members reach it.
        invitation: the result of `invite`; None for the first member of a new group, and for an existing member.
        Without `tls`, nothing is encrypted or authenticated, so this method warns unless the address is on loopback.
        Raises OSError with one line that says what is wrong.
        """
        address = _numeric_address(address)
        if not tls and _is_open_to_other_hosts(address):
            warn_caller(f"without tls, anyone who can reach {address} can read and change all data; pass tls=TlsFiles")
        files = (tls.ca, tls.certificate, tls.key) if tls else None
        member = {"name": name, "address": address, "invitation": invitation, "tls": files}
        return cls(_core.Store.open(path, member=member))

    def propose(self, changes: Mapping[str, bytes | None], expect: Mapping[str, int] | None = None) -> int:
        """Make all changes atomically, and return their revision. None deletes a key.

        expect: for each key, the expected revision of its last change; 0 for a key that must not exist.
        Raises Conflict if a revision differs, and ValueError if the change is too large. Also raises NoLeader and
        OutcomeUnknown.
        """
        check_mapping("changes", changes)
        if expect is not None:
            check_mapping("expect", expect)
            for key, expected in expect.items():
                check_number(f"the expected revision of {key!r}", expected)
        for key, value in changes.items():
            if isinstance(value, (list, tuple)):
                raise wrong_shape(f"the value of {key!r}", "bytes or None", value)
            if isinstance(value, str):
                raise TypeError(f"the value of {key!r} must be bytes or None, not str: use .encode()")
        puts = [(_encode_key(key), value) for key, value in changes.items()]
        with translate_errors():
            revision = self.records.change(puts, [(_encode_key(key), at) for key, at in (expect or {}).items()])
        if revision is None:
            raise Conflict(f"another change came first: {', '.join(expect or ())}")
        return revision

    def read(self, key: str) -> tuple[bytes, int] | None:
        """The value of a key and the revision of its last change, or None. The read sees every write that any member
        acknowledged before the call. Raises NoLeader."""
        start = _encode_key(key)
        with translate_errors():
            rows, _ = self.records.read(start, start + b"\0")
        return (rows[0][1], rows[0][2]) if rows else None

    def read_all(self, prefix: str = "") -> tuple[dict[str, tuple[bytes, int]], int]:
        """Return {key: (value, revision)} for all keys that begin with `prefix`, and the revision to `watch` from.
        Raises NoLeader."""
        with translate_errors():
            rows, revision = self.records.read(*prefix_range(prefix))
        return {key.decode(): (value, at) for key, value, at in rows}, revision

    def watch(self, prefix: str = "", since: int | None = None, seconds: float = WATCH_SECONDS) -> Iterator[Change]:
        """Yield each change under `prefix` after revision `since` (default: now), once and in order. Stops after
        `seconds` without a change. Any member can resume from the last revision. Raises TooOld."""
        check_number("since", since)
        check_number("seconds", seconds)
        return self._stream_changes(prefix_range(prefix), self.store.revision() if since is None else since, seconds)

    def _stream_changes(self, keys: tuple[bytes, bytes], after: int, seconds: float) -> Iterator[Change]:
        while True:
            try:
                changes, after = self.records.changes(after, *keys, seconds)
            except KeyError as cause:
                raise TooOld(cause.args[0]) from None
            if not changes:
                return
            for revision, key, value in changes:
                yield Change(revision, key.decode(), value)

    def members(self) -> list[dict[str, Any]]:
        """List the members: id, name, address, voter, leads, heard (recently), lag (in entries, on the leader only)."""
        return self.store.members()[1]

    def leads(self) -> bool:
        """Whether this member is currently the leader."""
        return bool(self.store.standing()["leads"])

    def invite(self, name: str, address: str) -> bytes:
        """Add a member, and return the invitation to pass to its `Member.open`. The new member votes once it has caught
        up. Raises NoLeader, or ValueError if the name is taken."""
        try:
            return self.store.add_member(name, _numeric_address(address))
        except RuntimeError as cause:
            raise NoLeader(str(cause)) from None

    def remove(self, name: str) -> None:
        """Remove a member permanently. Raises NoLeader, or ValueError if it is unknown or the last voter."""
        found = [member["id"] for member in self.members() if member["name"] == name]
        if not found:
            raise ValueError(f"there is no member {name}")
        try:
            self.store.remove_member(found[0])
        except RuntimeError as cause:
            raise NoLeader(str(cause)) from None

    def save(self, path: Path) -> None:
        """Save everything acknowledged so far to a new file, from which `restore` starts a new group. Raises
        OSError."""
        self.store.save(path)

    def close(self) -> None:
        """Finish pending proposals and stop the member; a leader hands over leadership first. Does nothing if already
        closed."""
        self.store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()


def restore(path: Path, saved: Path, name: str, address: str) -> None:
    """Make an empty directory the first member of a new group, with the data from `Member.save`. Raises OSError."""
    _core.Store.restore(path, saved, name, _numeric_address(address))


def _encode_key(key: object) -> bytes:
    if not isinstance(key, str):
        raise wrong_shape("a key or prefix", "a string", key)
    return key.encode()


def _numeric_address(address: object) -> str:
    """Replace `localhost` with 127.0.0.1, because members need IP addresses.

    No other host name is resolved, because its address could change.
    """
    if not isinstance(address, str):
        raise wrong_shape("address", "a string such as '10.0.0.1:7000'", address)
    host, _, port = address.rpartition(":")
    return f"127.0.0.1:{port}" if host == "localhost" else address


def _is_open_to_other_hosts(address: str) -> bool:
    try:
        return not ip_address(address.rpartition(":")[0].strip("[]")).is_loopback
    except ValueError:  # The core rejects such an address.
        return False


def prefix_range(prefix: str) -> tuple[bytes, bytes]:
    """The range of all keys that begin with `prefix`: its first key, and the first key after it (empty if there is
    none)."""
    start = _encode_key(prefix)
    kept = start.rstrip(b"\xff")
    return start, kept[:-1] + bytes([kept[-1] + 1]) if kept else b""


@contextmanager
def translate_errors() -> Iterator[None]:
    """Convert the core's errors to the classes of this module."""
    try:
        yield
    except ConnectionError as cause:
        raise NoLeader(str(cause)) from None
    except TimeoutError as cause:
        raise OutcomeUnknown(str(cause)) from None
