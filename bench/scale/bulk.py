"""Makes a large cluster from a small one, in the store of a stopped master.

The small cluster is one cell: 100 nodes and one namespace, which the scenario has filled through the API. Each copy of
the cell gets other names, uids and addresses, and all references follow, so the controllers find nothing to do. Each
workload's pods go to the nodes of another copy. So a node has pods of as many namespaces as it would have otherwise.
The DaemonSet stays one, and only gets more pods and EndpointSlices.

Events are not copied. Neither are Secrets, because each is encrypted for its own key.
"""

import re
import struct
import uuid
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address
from itertools import batched, count, islice
from pathlib import Path

from knarr import _core
from knarr.load.workloads import DAEMON_SET

CELL_NODES = 100
NAMESPACE = "team"
FIRST_NAMESPACE = f"{NAMESPACE}-0"
RANGES, RANGE_PREFIX = "100.64.0.0/10", 26
FIRST_RANGE = IPv4Address("100.65.0.0")  # above those of the masters
FIRST_SERVICE_ADDRESS = IPv4Address("10.96.1.0")
FIRST_POD_ADDRESS = IPv4Address("240.192.0.0")  # far from the addresses of the pods that start later
BATCH = 50  # A transaction may have 1.5 MiB, and an EndpointSlice has up to 25 kB.

# The stored form of an object: rust/knarr-value/src/stored.rs
HEADER = struct.Struct("<BBIIII16s")  # format, flags, json_at, hole, fields_at, owners_at, uid
UID_BYTES = 16
UID_STEP = 0x9E3779B97F4A7C15F39CC0605CEDC835  # any large odd number

UID = rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
ADDRESS = rb"\d+\.\d+\.\d+\.\d+"
NODE = rb"load-[0-9a-f]{8}-\d+"
DAEMON_PART = DAEMON_SET.encode() + rb"-[a-z0-9]{5}\b"  # the name of a pod or an EndpointSlice
NAME = re.compile(b"(%b)" % b"|".join((UID, ADDRESS, NODE, DAEMON_PART, FIRST_NAMESPACE.encode())))
WORKLOAD = re.compile(rb"/((?:small|medium|large)-\d+)[^/]*$")

Record = tuple[bytes, bytes]
Names = Mapping[bytes, bytes]


class Text:
    """Bytes in which names can be replaced quickly."""

    def __init__(self, text: bytes) -> None:
        parts = NAME.split(text)
        self._format = b"%b".join(part.replace(b"%", b"%%") for part in parts[::2])
        self._names = parts[1::2]

    def fill(self, own: Names, nodes: Names) -> bytes:
        return self._format % tuple([own.get(name) or nodes.get(name, name) for name in self._names])


class Strings:
    """Strings of an object's header. Each follows its length, which here has one byte."""

    def __init__(self, encoded: bytes) -> None:
        self._strings = []
        while encoded:
            assert encoded[0] < 0x80, "a long label or field"
            self._strings.append(encoded[1 : 1 + encoded[0]])
            encoded = encoded[1 + encoded[0] :]

    def fill(self, own: Names, nodes: Names) -> bytes:
        filled = (own.get(each) or nodes.get(each, each) for each in self._strings)
        return b"".join([b"%c%b" % (len(each), each) for each in filled])


class StoredObject:
    def __init__(self, value: bytes) -> None:
        self._format, self._flags, json_at, hole, fields_at, owners_at, uid = HEADER.unpack_from(value)
        owners = (value[at : at + UID_BYTES] for at in range(owners_at, json_at, UID_BYTES))
        self.uid = uid
        self._owners = list(owners)
        self._labels = Strings(value[HEADER.size : fields_at])
        self._fields = Strings(value[fields_at:owners_at])
        self._before_hole = Text(value[json_at : json_at + hole])
        self._after_hole = Text(value[json_at + hole :])

    def fill(self, own: Names, nodes: Names) -> bytes:
        labels, fields = self._labels.fill(own, nodes), self._fields.fill(own, nodes)
        owners = b"".join([own.get(each, each) for each in self._owners])
        before_hole = self._before_hole.fill(own, nodes)
        fields_at = HEADER.size + len(labels)
        owners_at = fields_at + len(fields)
        offsets = owners_at + len(owners), len(before_hole), fields_at, owners_at
        header = HEADER.pack(self._format, self._flags, *offsets, own[self.uid])
        return b"".join((header, labels, fields, owners, before_hole, self._after_hole.fill(own, nodes)))


def is_copied(key: bytes, value: bytes) -> bool:
    if key.startswith((b"knarr/", b"core/events/", b"core/secrets/")):
        return False
    if key.startswith((b"alloc/", b"networking.k8s.io/ipaddresses/")):
        return bool(re.search(NODE, value)) or (FIRST_NAMESPACE.encode() in value and DAEMON_SET.encode() not in value)
    if DAEMON_SET.encode() in key:
        return key.startswith((b"core/pods/", b"discovery.k8s.io/endpointslices/"))
    return FIRST_NAMESPACE.encode() in key or bool(re.search(NODE, key))


class Cell:
    def __init__(self, records: Sequence[Record], copies: int) -> None:
        self.originals = [record for record in records if is_copied(*record)]
        self._copies = copies
        self._templates = [
            (key, Text(key), Text(value) if key.startswith(b"alloc/") else StoredObject(value))
            for key, value in self.originals
        ]
        self._uids = [each.uid for *_, each in self._templates if isinstance(each, StoredObject)]
        self._ranges = self._names_in_keys(b"alloc/podcidrs/", ADDRESS)
        self._daemon_parts = self._names_in_keys(b"", DAEMON_PART)
        self._service_addresses = self._names_in_keys(b"alloc/clusterips/", ADDRESS)
        self._pod_addresses = self._names_in_values(b"core/pods/", rb'"podIP":"(%b)"' % ADDRESS)
        self._workloads = sorted({found[1] for key, _ in self.originals if (found := WORKLOAD.search(key))})
        taken = {key.rpartition(b"/")[2] for key, _ in records if key.startswith(b"alloc/clusterips/")}
        self._free_addresses = (each for each in _addresses(FIRST_SERVICE_ADDRESS) if each not in taken)
        nodes = self._names_in_keys(b"core/nodes/", NODE)
        addresses = self._names_in_values(b"core/nodes/", rb'"address":"(%b)"' % ADDRESS)
        self._nodes = [_node_names(nodes, addresses, copy) for copy in range(copies)]

    def _names_in_keys(self, prefix: bytes, pattern: bytes) -> list[bytes]:
        return [name for key, _ in self.originals if key.startswith(prefix) for name in re.findall(pattern, key)]

    def _names_in_values(self, prefix: bytes, pattern: bytes) -> list[bytes]:
        return [name for key, value in self.originals if key.startswith(prefix) for name in re.findall(pattern, value)]

    def _names(self, copy: int) -> dict[bytes, bytes]:
        """What replaces each name in this copy, except the namespace and the nodes."""
        names = {part: b"%b%d" % (part, copy) for part in self._daemon_parts}
        for uid in self._uids:
            names[uid] = ((int.from_bytes(uid) + copy * UID_STEP) % (1 << 128)).to_bytes(UID_BYTES)
            names[str(uuid.UUID(bytes=uid)).encode()] = str(uuid.UUID(bytes=names[uid])).encode()
        range_size = 1 << (32 - RANGE_PREFIX)
        for originals, new in (
            (self._ranges, _addresses(FIRST_RANGE + copy * CELL_NODES * range_size, range_size)),
            (self._pod_addresses, _addresses(FIRST_POD_ADDRESS + copy * len(self._pod_addresses))),
            (self._service_addresses, self._free_addresses),
        ):
            names.update(zip(originals, islice(new, len(originals)), strict=True))
        return names

    def copies(self) -> Iterator[Record]:
        shifts = {name: shift for shift, name in enumerate(self._workloads, 1)}
        for copy in range(self._copies):
            of_daemons = self._names(copy)
            of_others = of_daemons | {FIRST_NAMESPACE.encode(): f"{NAMESPACE}-{copy}".encode()}
            for original, key, value in self._templates:
                own = of_daemons if DAEMON_SET.encode() in original else of_others
                shift = shifts[found[1]] if (found := WORKLOAD.search(original)) else 0
                nodes = self._nodes[(copy + shift) % self._copies]
                yield key.fill(own, nodes), value.fill(own, nodes)


def _addresses(first: IPv4Address, step: int = 1) -> Iterator[bytes]:
    return (str(first + number).encode() for number in count(0, step))


def _node_names(nodes: Sequence[bytes], addresses: Sequence[bytes], copy: int) -> Names:
    """What replaces the names and addresses of the cell's nodes in this copy."""
    offset = copy * CELL_NODES
    names = {each: str(IPv4Address(each.decode()) + offset).encode() for each in addresses}
    for node in nodes:
        prefix, _, number = node.rpartition(b"-")
        names[node] = b"%b-%d" % (prefix, int(number) + offset)
    return names


def multiply(directory: Path, copies: int) -> None:
    """Replace the cell in a store by this many copies."""
    store = _core.Store.open(directory, fsync=False)
    try:
        records = _core.Records(store)
        cell = Cell([(key, value) for key, value, _ in records.read(b"\0", b"\xff")[0]], copies)
        for originals in batched(cell.originals, BATCH, strict=False):
            records.change([(key, None) for key, _ in originals], [])
        for batch in batched(cell.copies(), BATCH, strict=False):
            records.change(list(batch), [])
    finally:
        store.close()
