"""The masters agree on the store's quota: each publishes its own value in the store, and all use the smallest.

The core enforces the quota (`rust/knarr-machinery/src/quota.rs`).
"""

import json
import logging
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from typing import Any

from knarr import _core
from knarr.apiserver.local import ANY_REVISION, Local
from knarr.errors import StatusError

log = logging.getLogger("knarr.apiserver")


@dataclass(frozen=True, slots=True, order=True)
class MasterQuota:
    """The quota that one master allows."""

    bytes: int
    master: str
    is_set: bool = False  # Whether the user set the quota. Otherwise it is derived from the master's memory.


class SharedQuota:
    """Keeps a server's store quota at the smallest value that any master has published."""

    def __init__(self, store: _core.Store, machinery: _core.Machinery, local: Local) -> None:
        self._store = store
        self._local = local
        self._core = _core.Quota(store, machinery)
        self._smallest = MasterQuota(_core.STORE_QUOTA_BYTES, "")
        self._core.set(self._smallest.bytes)

    def describe(self) -> dict[str, Any]:
        """Report the store's usage, the master whose quota applies, and whether the user set that quota."""
        return self._core.usage() | {"master": self._smallest.master, "is_set": self._smallest.is_set}

    def reconcile(self, own: MasterQuota | None) -> None:
        """Use the smallest quota, publish this master's own, and delete the quotas of removed masters.

        Call it regularly.
        """
        if own is None:
            return
        records = self._core.published()
        masters = self._masters(records)
        others = (_parse_record(text) for name, text in records.items() if name in masters and name != own.master)
        smallest = min([own, *filter(None, others)])
        if smallest.bytes != self._smallest.bytes:
            self._core.set(smallest.bytes)
            log.info("the store's quota is set", extra={"bytes": smallest.bytes, "master": smallest.master})
        self._smallest = smallest
        standing = self._store.standing()
        try:
            if standing["serves"] and own.master in masters and _parse_record(records.get(own.master, "")) != own:
                self._core.publish(own.master, json.dumps(asdict(own)))
            for name in records.keys() - masters - {own.master} if standing["leads"] else ():
                self._core.publish(name, None)
        except OSError as error:
            log.warning("could not publish the store's quota", extra={"error": str(error)})

    def _masters(self, published: Iterable[str]) -> set[str]:
        """The masters whose quota counts. On etcd, a stopped master is not listed as a member, but its quota counts as
        long as its Node exists."""
        members = {each["name"] for each in self._store.members()[1]}
        absent = [name for name in published if name not in members]
        if absent and "log_bytes" not in self._store.stats():
            members.update(filter(self._has_node, absent))
        return members

    def _has_node(self, name: str) -> bool:
        try:
            self._local.request("get", "", "v1", "nodes", "", name, query=ANY_REVISION)
        except StatusError as error:
            return error.code != 404
        return True


def _parse_record(text: str) -> MasterQuota | None:
    """Parse a published quota; None if this release cannot read it."""
    try:
        record = json.loads(text)
        return MasterQuota(int(record["bytes"]), str(record["master"]), bool(record["is_set"]))
    except ValueError, TypeError, KeyError:
        return None
