"""Notices when another program changes one of our nftables tables. This module never lists the tables.

The kernel announces each changed table, chain, rule and element, and ends each transaction with a new generation
number. So a check costs one system call while nothing changes, however large the tables are. Source:
`linux/netfilter/nf_tables.h`.
"""

import weakref
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from knarr.network.linux import netlink

GROUP = 1 << 6  # NFNLGRP_NFTABLES
NEW_GENERATION, GET_GENERATION = 0xA0F, 0xA10
TABLE_NAME = GENERATION_ID = 1  # attributes
FAMILIES = {1: "inet", 2: "ip", 7: "bridge", 10: "ip6"}
QUEUE_BYTES = 4 << 20
"""The socket's buffer size, enough for some 30,000 changes. If any are lost, all tables count as changed."""


class NftMonitor:
    """Watches the network namespace of the thread that creates it. Tables are named with their family: "ip knarr"."""

    def __init__(self) -> None:
        self._intact: set[str] = set()
        self._foreign_changes = 0
        self._requests = netlink.connect()
        self._announcements = netlink.connect()
        for each in (self._requests, self._announcements):
            weakref.finalize(self, each.close)
        netlink.subscribe(self._announcements, GROUP, QUEUE_BYTES)

    def is_intact(self, table: str) -> bool:
        """Whether we have loaded or checked the table, and nobody else has changed it since."""
        self._invalidate(self._count_new_transactions())
        return table in self._intact

    def count_foreign_changes(self) -> int:
        """A number that grows whenever a table of another program may have changed."""
        self._invalidate(self._count_new_transactions())
        return self._foreign_changes

    def set_intact(self, table: str, intact: bool) -> None:
        (self._intact.add if intact else self._intact.discard)(table)

    @contextmanager
    def own_transaction(self, table: str, replaces: bool) -> Iterator[None]:
        """Wrap our own transaction, so that it does not count as a foreign change.

        replaces: the transaction loads the whole table.
        """
        generation = self._read_generation()
        self._invalidate(self._count_new_transactions())
        yield
        if replaces:
            self._intact.add(table)
        seen = self._count_new_transactions()
        if self._read_generation() != generation + 1:
            self._invalidate(None if seen is None else seen - Counter([table]))

    def _invalidate(self, changed: Counter[str] | None) -> None:
        self._intact = set() if changed is None else self._intact - changed.keys()

    def _read_generation(self) -> int:
        (response,) = netlink.netfilter_request(self._requests, GET_GENERATION, netlink.ACK)
        return int.from_bytes(dict(netlink.parse_attributes(response))[GENERATION_ID])

    def _count_new_transactions(self) -> Counter[str] | None:
        """How many transactions have changed each table since the last call; None if announcements were lost."""
        announcements = netlink.read_notifications(self._announcements)
        if announcements is None:
            self._foreign_changes += 1
            return None
        changes: set[tuple[int, str]] = set()
        transaction = 0
        for kind, body in announcements:
            if kind == NEW_GENERATION:
                transaction += 1
            else:
                changes.add((transaction, changed_table_name(body)))
        self._foreign_changes += any(" knarr" not in table for _, table in changes)
        return Counter(table for _, table in changes)


def changed_table_name(announcement: bytes) -> str:
    attributes = netlink.parse_attributes(announcement[netlink.FAMILY.size :])
    name = next((value for kind, value in attributes if kind == TABLE_NAME), b"").rstrip(b"\0")
    return f"{FAMILIES.get(announcement[0], '')} {name.decode(errors='replace')}"
