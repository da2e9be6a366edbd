"""The base classes for nftables tables, and the tables of Services: `ip knarr` and `ip6 knarr`. Each change to a table
is one kernel transaction.

This module calls libnftables in this process, because a call takes 1 or 2 ms, while starting `nft` takes 20 ms.
Source: nft(8), libnftables(3).
"""

import asyncio
import ctypes
import errno
import logging
import os
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import replace
from functools import cache, cached_property

from knarr.kits.system import netns
from knarr.kits.system.memory import release_memory
from knarr.network.elements import (
    AFFINITY_PREFIX,
    MASQUERADE,
    NODE_PORT,
    NUMBER,
    Chain,
    DesiredState,
    Difference,
    Elements,
    affinity_key,
    diff_elements,
    service_key,
    split_by_port,
)
from knarr.network.family import IPV4, Family
from knarr.network.linux import conntrack, netlink
from knarr.network.linux.nft_monitor import NftMonitor
from knarr.network.services import AFFINITY_SECONDS
from knarr.network.stale_flows import FlowCleaner

log = logging.getLogger("knarr.network")

TABLE = "knarr"
VERSION_MIN = "1.0.2"
HINT = f"install nftables {VERSION_MIN} or later, and the modules of the running kernel"
LOCK = threading.RLock()
"""libnftables has global state, so only one thread may use it at a time."""
MANY_OPEN_FILES = 512
"""Half of what select() can handle, because other threads open files too."""
# the elements of a transaction are sent in pieces, because the kernel limits the size of a message
ELEMENTS_PER_COMMAND = 500
# Transactions are limited in size, because libnftables needs two kilobytes for each element.
ELEMENTS_PER_TRANSACTION = 5000
# Limits on the chains and sets, and on the characters of rules, that are added between two cleanups. A cleanup deletes
# the unused chains and sets.
SPARE_NAMES_MAX, SPARE_CHARACTERS_MAX = 1000, 200_000
SPARE_NAMES_MIN, OWNERS_PER_SPARE_NAME = 50, 4
"""A small table keeps fewer unused names: each slows down every transaction, but finding them visits every owner."""
LOOPBACK_GUARD = """
    chain to_loopback { iifname "lo*" accept; ct direction reply accept; drop; }
    chain loopback {
        type filter hook prerouting priority mangle;
        ip daddr 127.0.0.0/8 goto to_loopback
        ip saddr 127.0.0.0/8 goto to_loopback
    }
"""
"""Drops pods' packets with loopback addresses, which the kernel accepts once portmap has set `route_localnet`
(CVE-2020-8558). This comes before NAT, so it also covers a hostPort on 127.0.0.1. IPv6 has no such setting."""
PAST_THE_BRIDGE = "ether daddr & ff:ff:ff:ff:ff:f0 == 01:80:c2:00:00:00"
"""Matches the addresses that IEEE 802.1D reserves. A bridge leaves such a frame to the port on which it arrived, so the
host receives it from the pod's veth, past all rules for the bridge. No ordinary IP packet has such an address."""

_reserved_contexts: dict[int, ctypes.c_void_p] = {}  # by the inode of the network namespace


class NftError(Exception):
    """The kernel or libnftables refused a change; nothing of it was applied."""


@cache
def load_libnftables() -> ctypes.CDLL:
    """Load libnftables. Raises NftError."""
    try:
        loaded = ctypes.CDLL("libnftables.so.1")
    except OSError as cause:
        raise NftError(f"libnftables is missing: {cause}") from None
    loaded.nft_ctx_new.restype = ctypes.c_void_p
    loaded.nft_ctx_get_error_buffer.restype = ctypes.c_char_p
    loaded.nft_ctx_get_output_buffer.restype = ctypes.c_char_p
    return loaded


def reserve_context() -> None:
    """Open a libnftables context in advance, for use when this process has many open files. Raises NftError.

    libnftables calls select() on a context's socket, which aborts the process if the descriptor is above 1023.
    """
    with LOCK:
        if (namespace := netns.own_inode()) not in _reserved_contexts:
            _reserved_contexts[namespace] = _open_context()


def _open_context() -> ctypes.c_void_p:
    """A new context, or the reserved one if a new socket's descriptor could be too high."""
    nft = load_libnftables()
    try:
        if _reserved_contexts and len(os.listdir("/proc/self/fd")) >= MANY_OPEN_FILES:
            reserved = _reserved_contexts.get(netns.own_inode())
            if reserved is not None:
                return reserved
        netlink.connect().close()  # Test netlink first: libnftables exits the process if it fails.
    except OSError as cause:
        raise NftError(f"cannot reach the kernel's netfilter: {cause}") from None
    context = ctypes.c_void_p(nft.nft_ctx_new(0))
    nft.nft_ctx_buffer_error(context)
    nft.nft_ctx_buffer_output(context)
    return context


class Nft:
    """Calls libnftables in this process. An instance stays in the network namespace of the first thread that uses it.

    The tables of one namespace share an instance, so that the instance can tell knarr's changes from other programs'.
    """

    def __init__(self) -> None:
        self._context = ctypes.c_void_p()
        self._was_used = False

    @cached_property
    def monitor(self) -> NftMonitor:
        return NftMonitor()

    def run(self, commands: str, dry_run: bool = False) -> str:
        """Run commands as one transaction and return their output. Raises NftError."""
        with LOCK:
            nft = load_libnftables()
            if not self._context:
                self._context = _open_context()
            self._was_used = True
            nft.nft_ctx_set_dry_run(self._context, ctypes.c_bool(dry_run))
            if nft.nft_run_cmd_from_buffer(self._context, commands.encode()):
                error: bytes = nft.nft_ctx_get_error_buffer(self._context)
                raise NftError(error.decode(errors="replace").strip() or "refused without giving a reason")
            output: bytes = nft.nft_ctx_get_output_buffer(self._context)
            return output.decode(errors="replace")

    def remove(self, table: str) -> None:
        """Delete a table ("ip knarr") if it exists. The kernel need not support its family."""
        if f"table {table}" in self.run("list tables").splitlines():
            self.run(f"table {table}\ndelete table {table}")

    def check_if_changed(self, table: str, check: Callable[[], None]) -> None:
        """Call `check`, unless it has succeeded since the table last changed. Listing large rule sets is expensive."""
        with LOCK:
            if self.monitor.is_intact(table):
                return
            self.monitor.set_intact(table, True)
        try:
            check()
        except BaseException:
            with LOCK:
                self.monitor.set_intact(table, False)
            raise

    def count_foreign_changes(self) -> int:
        with LOCK:
            return self.monitor.count_foreign_changes()

    async def close_if_unused(self) -> None:
        """Close the libnftables context, unless a command has run since the last call. The next command reopens it.

        This saves memory, because an open context keeps half a megabyte for each table.
        """
        was_used = self._was_used
        self._was_used = False
        if self._context and not was_used:
            await asyncio.to_thread(self.close)

    def close(self) -> None:
        with LOCK:
            if self._context and self._context not in _reserved_contexts.values():
                load_libnftables().nft_ctx_free(self._context)
            self._context = ctypes.c_void_p()


def check_nftables_support(family: Family = IPV4) -> None:
    """Check that library and kernel accept the table of Services, without changing anything. Raises NftError."""
    run_once("\n".join(base(family.ranges("192.0.2.0/24,2001:db8::/64"), family)), dry_run=True)


def run_once(commands: str, dry_run: bool = False) -> str:
    """Like `Nft.run`, in the current thread's network namespace."""
    with closing(Nft()) as nft:
        return nft.run(commands, dry_run)


class Table(ABC):
    """An nftables table. It remembers what it last wrote, so that it can write only the changes."""

    family = "ip"
    name: str

    def __init__(self, nft: Nft) -> None:
        self.nft = nft
        self.maps: dict[str, dict[str, str]] = {}
        self.chains: set[Chain] = set()
        self.loaded = False
        self._declared: set[str] = set()
        self._added_names = self._added_characters = 0
        self._written = False

    @property
    def qualified_name(self) -> str:
        return f"{self.family} {self.name}"

    def replacement(self, body: str) -> list[str]:
        """The commands that replace the table by one with these sets and chains."""
        table = f"table {self.qualified_name}"
        return [table, f"delete {table}", f"{table} {{{body}}}"]

    @abstractmethod
    def base(self) -> list[str]:
        """The commands that create the table without elements, replacing the existing one."""

    def declaration(self, name: str) -> str:
        """The definition of a set or map that is created on demand; "" if `base` already defines the name."""
        return ""

    def apply(self, wanted: Elements) -> int:
        """Change the table to `wanted`, by comparing all elements. Returns how many changed. Raises NftError.

        After an error, or after another program has changed the table, the next call loads the whole table.
        """
        with LOCK:
            count = self._update(diff_elements(self.maps, self.chains, wanted), lambda: wanted)
            self.maps = {name: dict(entries) for name, entries in wanted.maps.items()}
            return count

    async def follow(self, desired: DesiredState) -> int:
        """Like `apply`, but for large tables: write the changes that `desired` has tracked, without comparing all
        elements. A table uses either `apply` or `follow`, not both. `desired` must not change during the call."""
        changes = desired.take()
        try:
            return await asyncio.to_thread(self._apply_changes, changes, desired)
        except BaseException:
            desired.forget_changes()
            raise

    def _apply_changes(self, changes: Difference | None, desired: DesiredState) -> int:
        with LOCK:
            count = self._update(changes, desired.whole)
            spare_names = min(SPARE_NAMES_MIN + desired.owner_count // OWNERS_PER_SPARE_NAME, SPARE_NAMES_MAX)
            if self._added_names > spare_names or self._added_characters > SPARE_CHARACTERS_MAX:
                self._delete_unused(*desired.in_use())
                release_memory()
            elif count > ELEMENTS_PER_COMMAND:
                release_memory()
            return count

    def _delete_unused(self, chains: set[Chain], maps: set[str]) -> None:
        """Delete unused chains and sets in place, because a reload would be slow and would end all session affinity."""
        table = self.qualified_name
        names = [chain.name for chain in self.chains - chains]
        commands = [f"{verb} chain {table} {name}" for verb in ("flush", "delete") for name in names]
        commands += [f"delete set {table} {name}" for name in self._declared - maps if self.declaration(name)]
        if commands:
            self._run(commands)
        self.chains &= chains
        self._declared &= maps
        self._added_names = self._added_characters = 0

    def _update(self, changes: Difference | None, whole: Callable[[], Elements]) -> int:
        with LOCK:
            self._written = True
            if self.loaded and not self.nft.monitor.is_intact(self.qualified_name):
                log.warning("another program changed a table, loading it again: table=%s", self.qualified_name)
                self.loaded = False
            if changes is not None and self.loaded:
                return self._write(replace(changes, chains=[c for c in changes.chains if c not in self.chains]))
            self.loaded, self.chains, self._declared = False, set(), set()
            return self._write(diff_elements({}, set(), whole()))

    def _write(self, changes: Difference) -> int:
        if self.loaded and not changes:
            return 0
        commands = [] if self.loaded else ["\n".join(self.base())]
        for name in sorted(set(changes.maps) - self._declared):
            if declaration := self.declaration(name):
                kind = "map" if " : " in declaration else "set"
                commands.append(f"add {kind} {self.qualified_name} {name} {{ {declaration} }}")
                self._added_names += 1
        commands += render_commands(changes, self.qualified_name)
        replaces = not self.loaded
        self._run(commands)
        self._added_names += len(changes.chains)
        self._added_characters += sum(len(command) for command in commands if command.startswith("add rule"))
        self.chains.update(changes.chains)
        self._declared.update(changes.maps)
        self.changed(changes, replaces)
        return len(changes.delete) + len(changes.add)

    def _run(self, commands: list[str]) -> None:
        replaces = not self.loaded
        self.loaded = False
        self._send(commands, replaces)
        self.loaded = True

    def _send(self, commands: list[str], replaces: bool) -> None:
        """Run commands in one transaction if possible.

        A transaction must fit into the socket's buffer, and libnftables cannot enlarge that buffer in a user namespace.
        So a transaction that does not fit is split. Otherwise the table could never be loaded.
        """
        try:
            with self.nft.monitor.own_transaction(self.qualified_name, replaces):
                self.nft.run("\n".join(commands))
        except NftError as error:
            if len(commands) == 1 or os.strerror(errno.EMSGSIZE) not in str(error):
                raise
            half = len(commands) // 2
            self._send(commands[:half], replaces)
            self._send(commands[half:], replaces=False)

    def changed(self, changes: Difference, replaced: bool) -> None:  # noqa: B027 (optional)
        """Called after each change. replaced: the whole table was loaded, and `changes` has all its elements."""

    def remove(self) -> None:
        """Delete the table. Does nothing if it does not exist."""
        self.nft.remove(self.qualified_name)
        self.loaded = self._written = False

    def is_known_absent(self) -> bool:
        """Whether `ensure_removed` has nothing to do."""
        return not self._written and self._is_known_intact()

    def _is_known_intact(self) -> bool:
        """Whether the table is known to be intact.

        This never waits for the lock, so the event loop can call it directly, which is cheaper than using a thread.
        """
        if not LOCK.acquire(blocking=False):
            return False
        try:
            return self.nft.monitor.is_intact(self.qualified_name)
        finally:
            LOCK.release()

    def ensure_removed(self) -> None:
        """Like `remove`, but cheap to repeat. Repeat it, because a firewall reload can restore a saved table."""
        if self._written:
            self.remove()
        self.nft.check_if_changed(self.qualified_name, self.remove)


class ClusterTable(Table):
    """A table whose rules contain the ranges of all pods."""

    def __init__(self, nft: Nft, cluster_cidr: str) -> None:
        super().__init__(nft)
        self.cluster_cidr = cluster_cidr
        self._loaded_ranges = self.pod_ranges

    @property
    def pod_ranges(self) -> str:
        """The part of `cluster_cidr` that the rules contain. When it changes, the table is loaded again."""
        return self.cluster_cidr

    def is_known_current(self) -> bool:
        """Whether the kernel has the table as it was last written, and with the present ranges."""
        return self.loaded and self.pod_ranges == self._loaded_ranges and self._is_known_intact()

    def _update(self, changes: Difference | None, whole: Callable[[], Elements]) -> int:
        with LOCK:
            if (ranges := self.pod_ranges) != self._loaded_ranges:
                self._loaded_ranges = ranges
                self.loaded = False
            return super()._update(changes, whole)


class FamilyTable(ClusterTable):
    """A table that exists once for each address family. It ignores the other family's part of `cluster_cidr`."""

    def __init__(self, nft: Nft, cluster_cidr: str, address_family: Family = IPV4) -> None:
        self.address_family = address_family
        self.family = address_family.ip
        super().__init__(nft, cluster_cidr)

    @property
    def pod_ranges(self) -> str:
        """The pod ranges of this family; empty if the cluster lacks this family. Then the table cannot be loaded."""
        return self.address_family.ranges(self.cluster_cidr)


class ServiceTable(FamilyTable):
    """The table of Services. Traffic to a Service from outside the pods' ranges is masqueraded."""

    name = TABLE

    def __init__(self, nft: Nft, cluster_cidr: str, address_family: Family = IPV4) -> None:
        super().__init__(nft, cluster_cidr, address_family)
        self._udp = conntrack.UdpTargets()
        self._flows = FlowCleaner(address_family)

    def base(self) -> list[str]:
        return base(self.pod_ranges, self.address_family)

    def _write(self, changes: Difference) -> int:
        """Write changes in batches. A full load is not split, because Services would be missing between batches."""
        return sum(map(super()._write, split_by_port(changes, ELEMENTS_PER_TRANSACTION) if self.loaded else [changes]))

    def declaration(self, name: str) -> str:
        """Declare an affinity map.

        It needs a default timeout, because nftables 1.0.2 ignores a rule's timeout. Without a size, the kernel allows
        65,535 clients and reserves no memory for them.
        """
        if not name.startswith(AFFINITY_PREFIX):
            return ""
        # For the IPv6 hash, declare an arbitrary 32-bit type, because `typeof jhash` would crash `nft list ruleset`.
        client = affinity_key(IPV4) if self.address_family is IPV4 else "numgen random mod 2"
        return f"typeof {client} : {NUMBER}; flags dynamic,timeout; timeout {AFFINITY_SECONDS}s;"

    def changed(self, changes: Difference, replaced: bool) -> None:
        """Delete UDP flows to removed endpoints. A tracked flow skips the table, so it would keep its old endpoint."""
        if wanted := self._udp.update(changes.delete, changes.add, replaced):
            self._flows.clean(wanted)


def base(cluster_cidr: str, family: Family = IPV4) -> list[str]:
    """The commands that replace the Service table with one that has no elements.

    The table drops a pod's packet if conntrack marks it as invalid. Such a packet would skip NAT, and its receiver
    would reset the connection.

    Ports in `host_owned` get a no-op DNAT. This shields them from hostPort rules, because only the first NAT of a
    connection counts. A virtual address is shielded in the same way, so that it leads only to its Service or the API.
    """
    ip = family.ip
    address = family.address_type
    service = service_key(family)
    node = NODE_PORT
    target = f"{ip} daddr . th dport"
    text = f"""
table {ip} {TABLE}
delete table {ip} {TABLE}
table {ip} {TABLE} {{
    map services {{ typeof {service} : verdict; }}
    map endpoints {{ typeof {service} . {NUMBER} : {target}; }}
    map node_ports {{ typeof {node} : verdict; }}
    map node_endpoints {{ typeof {node} . {NUMBER} : {target}; }}
    map ids {{ typeof {service} . {NUMBER} : {NUMBER}; }}
    map node_ids {{ typeof {node} . {NUMBER} : {NUMBER}; }}
    map guarded {{ typeof {service} : verdict; }}
    set cluster {{ type {address}; flags interval; elements = {{ {cluster_cidr} }}; }}
    set addresses {{ type {address}; }}
    set refused {{ typeof {service}; }}
    set refused_node_ports {{ typeof {node}; }}
    set hairpin {{ type {address} . {address}; }}
    set host_owned {{ typeof {service}; }}
    set virtual {{ type {address}; }}
{LOOPBACK_GUARD if family is IPV4 else ""}
    chain to_virtual {{ {service} vmap @services; dnat to {ip} daddr; }}
    chain virtual_prerouting {{ type nat hook prerouting priority -110; {ip} daddr @virtual goto to_virtual; }}
    chain virtual_output {{ type nat hook output priority -110; {ip} daddr @virtual goto to_virtual; }}
    chain virtual_ports {{ {service} @host_owned accept; meta l4proto != {family.icmp} reject; }}
    chain virtual_input {{
        type filter hook input priority -6;
        {ip} daddr @virtual ct state new goto virtual_ports
    }}
    chain host_prerouting {{ type nat hook prerouting priority -105; {service} @host_owned dnat to {ip} daddr; }}
    chain host_output {{ type nat hook output priority -105; {service} @host_owned dnat to {ip} daddr; }}
    chain pick {{ dnat {ip} to {service} . {NUMBER} map @endpoints; }}
    chain pick_node {{ dnat {ip} to {node} . {NUMBER} map @node_endpoints; }}
    chain services {{
        {service} vmap @services
        {ip} daddr != {family.loopback} fib daddr type local {node} vmap @node_ports
    }}
    chain guard {{ type filter hook prerouting priority mangle; ct state new {service} vmap @guarded; }}
    chain prerouting {{ type nat hook prerouting priority dstnat; jump services; }}
    chain output {{ type nat hook output priority -100; jump services; }}
    chain postrouting {{
        type nat hook postrouting priority srcnat;
        ct status dnat meta mark & {MASQUERADE:#x} != 0 meta mark set meta mark ^ {MASQUERADE:#x} masquerade
        ct status dnat {ip} saddr . {ip} daddr @hairpin masquerade
    }}
    chain refuse {{
        {ip} daddr @addresses reject
        {service} @refused reject
        fib daddr type local {node} @refused_node_ports reject
    }}
    chain forward {{
        type filter hook forward priority -5;
        ct state invalid {ip} saddr @cluster meta l4proto tcp drop
        ct state new jump refuse
    }}
    chain filter_output {{ type filter hook output priority -5; ct state new jump refuse; }}
    chain input {{ type filter hook input priority -5; ct state new jump refuse; }}
}}
"""
    return text.strip().splitlines()


def render_commands(changes: Difference, table: str = f"ip {TABLE}") -> list[str]:
    """The nftables commands for a difference: new chains, then deletions, then additions."""
    commands = [f"add chain {table} {chain.name}" for chain in changes.chains]
    for chain in changes.chains:
        name = chain.name  # Compute the name once: it may be a hash of all the rules.
        commands += [f"add rule {table} {name} {rule}" for rule in chain.rules()]
    added = ((name, f"{key} : {value}" if value else key) for name, key, value in changes.add)
    return commands + element_commands("delete", table, changes.delete) + element_commands("add", table, added)


def element_commands(verb: str, table: str, elements: Iterable[tuple[str, str]]) -> list[str]:
    by_map: dict[str, list[str]] = {}
    for name, text in elements:
        by_map.setdefault(name, []).append(text)
    return [
        f"{verb} element {table} {name} {{ {', '.join(entries[i : i + ELEMENTS_PER_COMMAND])} }}"
        for name, entries in by_map.items()
        for i in range(0, len(entries), ELEMENTS_PER_COMMAND)
    ]
