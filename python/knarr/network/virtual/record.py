"""What a host says about its virtual addresses, in an annotation of its own Lease."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Any, Final, TypedDict

ANNOTATION: Final = "knarr.dev/virtual-addresses"
NODE_NAMESPACE: Final = "kube-node-lease"
API_NAMESPACE: Final = "kube-system"
API_LABEL: Final = "knarr.dev/api-address"
API_PREFIX: Final = "knarr-api-address-"
HARDWARE_BYTES: Final = 6


@dataclass(frozen=True)
class Record:
    """What a host has stored. Earlier releases store no `beacon`, `hardware` and `missed`, and ignore them."""

    nonce: str = ""  # differs in each write
    host: str = ""  # the host's own address in the subnet, IPv4 if possible; "" if it has none
    standby: frozenset[str] = frozenset()  # the addresses that the host could take
    claims: Mapping[str, int] = field(default_factory=dict)  # the term of each claimed address
    pending: frozenset[str] = frozenset()  # the claimed addresses that the host does not answer for yet
    conflicts: Mapping[str, str] = field(default_factory=dict)  # by address: the MAC of another host that uses it
    stopped: bool = False
    beacon: str = ""  # identifies this process's beats
    hardware: str = ""  # the hardware address for beats to this host, in hex; "" if it has no link in the subnet
    missed: frozenset[str] = frozenset()  # the other candidates whose beats do not arrive

    def needs_writes_of(self, name: str) -> bool:
        """Whether candidate `name` must keep writing its Lease, because the record's host gets no beats from `name`."""
        return not self.stopped and (not self.beacon or name in self.missed)

    def holds(self, address: str) -> bool:
        return address in self.claims and address not in self.pending

    def encode(self) -> str:
        return json.dumps(vars(self), default=sorted, separators=(",", ":"))


class _StoredRecord(TypedDict):
    """The JSON of a Record."""

    nonce: str
    host: str
    standby: list[str]
    claims: dict[str, int]
    pending: list[str]
    conflicts: dict[str, str]
    stopped: bool
    beacon: str
    hardware: str
    missed: list[str]


def parse_record(lease: Mapping[str, Any]) -> Record | None:
    """The record in a Lease; None if it is missing or malformed."""
    try:
        fields: _StoredRecord = json.loads(lease["metadata"]["annotations"][ANNOTATION])
        fields.setdefault("beacon", "")
        fields.setdefault("hardware", "")
        fields.setdefault("missed", [])
        return Record(
            nonce=str(fields["nonce"]),
            host=str(ip_address(str(fields["host"]))) if fields["host"] else "",
            standby=frozenset(fields["standby"]),
            claims={address: int(term) for address, term in fields["claims"].items()},
            pending=frozenset(fields["pending"]),
            conflicts=dict(fields["conflicts"]),
            stopped=bool(fields["stopped"]),
            beacon=str(fields["beacon"]),
            hardware=bytes.fromhex(fields["hardware"])[:HARDWARE_BYTES].hex(),
            missed=frozenset(fields["missed"]),
        )
    except KeyError, TypeError, ValueError, AttributeError, OverflowError, RecursionError:
        return None
