"""Keeps a running master's group record current, and stops the server when it must not serve."""

import dataclasses
import logging
import secrets
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from knarr import _core
from knarr.cluster import store_guard
from knarr.cluster.api import group_record, masters, peers
from knarr.cluster.api.group_record import Group, GroupRecord
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.errors import StatusError
from knarr.kits.system.presence import exists
from knarr.kits.ticks import until_tick
lazy from knarr.client.errors import ApiError
lazy from knarr.cluster.api.admin_client import call_at

RECORD_SECONDS = 1.0
PROBE_SECONDS = 5.0
GROUP = "/knarr/v1/group"
log = logging.getLogger(__name__)


class GroupWatch:
    """Monitors this master's group, and sets `stop` when the server must end.

    Create this object before serving. Raises OSError.
    """

    def __init__(self, config: Config, store: _core.Store, gateway: _core.Gateway, stop: threading.Event) -> None:
        self._config = config
        self._store = store
        self._gateway = gateway
        self._stop = stop
        self._lock = threading.Lock()
        self._refusal: Refusal | None = None
        self._threads = [
            threading.Thread(target=self._repeat, args=(self._check_store, RECORD_SECONDS), name="knarr-record"),
            threading.Thread(
                target=self._repeat, args=(self._probe_masters, PROBE_SECONDS), name="knarr-masters", daemon=True
            ),
        ]
        known, cluster = group_record.read(config), store.members()[0]
        record = known if known is not None and known.group.id == cluster else GroupRecord(Group(cluster))
        if record.group.recoveries and record.member and not record.address:
            log.info("first start after a restore or recovery", extra={"group": cluster})
        member = store.standing()["member"]
        if not record.installation.startswith(f"{_core.FEATURE_LEVEL}/"):
            record = dataclasses.replace(record, installation=f"{_core.FEATURE_LEVEL}/{secrets.token_hex(8)}")
        self.installation = record.installation
        self._record = dataclasses.replace(record, member=member, address=masters.own_address(config))
        self._saved: GroupRecord | None = None  # None makes the next update write and sync the whole record.
        self._standing: dict[str, Any] = {}
        self._watched_peers: list[str] = []
        self._lock_file = config.paths.store / "lock"
        self._store_inode, self._files = self._lock_inode(), store_guard.StoreFiles.of(config)
        (config.paths.store / store_guard.RESCUE_MARKER).unlink(missing_ok=True)
        self._announce_group()
        self._record_progress()

    def group(self) -> dict[str, Any]:
        return dataclasses.asdict(self._record.group)

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def finish(self) -> None:
        """Record the final progress. Call this after `stop` is set and the store is closed."""
        if self._threads[0].ident is not None:
            self._threads[0].join()
        if self._refusal is None:
            self._saved = None
            self._record_progress()

    def raise_if_refused(self) -> None:
        if self._refusal is not None:
            raise self._refusal

    def _repeat(self, check: Callable[[], None], seconds: float) -> None:
        while not self._stop.wait(until_tick(seconds)):
            try:
                check()
            except (OSError, ValueError) as error:  # such as too many open files
                log.warning("could not check this master's group", extra={"error": str(error)})

    def _announce_group(self) -> None:
        group = self._record.group
        self._gateway.set_group(f"{group.id}/{group.recoveries}/{group.founded}/{self._record.member}")
        if not self._config.store:
            group_record.write_label(self._config.paths.store, group)

    def _update_record(self, **changes: Any) -> None:
        with self._lock:
            self._record = dataclasses.replace(self._record, **changes)
            if self._record != self._saved and not self._is_data_dir_deleted():
                with suppress(OSError):  # The disk may be full. An outdated record is still safe.
                    self._save()

    def _save(self) -> None:
        """Save the record. If only the applied index has changed, write just the progress file. Raises OSError."""
        record, saved = self._record, self._saved
        self._saved = None
        if saved and record == dataclasses.replace(saved, applied=record.applied):
            group_record.write_progress(self._config, record)
        else:
            group_record.write(self._config, record)
        self._saved = record

    def _is_data_dir_deleted(self) -> bool:
        """Whether the whole data directory was deleted, in which case no write may recreate it."""
        paths = self._config.paths
        return not exists(paths.config) and not exists(paths.config_copy)

    def _stop_serving(self, refusal: Refusal) -> None:
        log.error("stopping", extra={"reason": refusal.message})
        self._refusal = self._refusal or refusal
        self._gateway.set_ready("group", False)
        self._stop.set()

    def _record_progress(self) -> None:
        standing, members = self._store.standing(), self._store.members()[1]
        listed = {each["name"]: masters.api_address(each["address"]) for each in members if each["address"]}
        if self._config.store:  # etcd lists only the running masters, so keep the recorded ones too.
            self._update_record(masters=self._record.masters | listed)
            return
        # The member list may be outdated: a new member replays the group's log, starting from before it joined.
        is_current = standing["serves"] or (not self._record.masters and self._config.node_name in listed)
        applied = max(self._record.applied, standing["applied"])
        self._update_record(applied=applied, masters=listed if is_current else self._record.masters)

    def _check_store(self) -> None:
        standing = self._store.standing()
        if standing["removed"]:
            self._update_record(removed=True)
            self._stop_serving(store_guard.removed_error())
        elif lost := standing.get("lostEntry"):
            # Record the lost entry, so that the next start fails too, even without the other masters' help.
            self._saved = None
            self._update_record(applied=lost)
            message = f"this master's data was rolled back: it lacks entry {lost}, which the others know it had"
            self._stop_serving(Refusal(message, store_guard.REPLACE_HINT))
        else:
            if standing != self._standing or not standing["alone"] or self._record != self._saved:
                self._standing = standing
                self._record_progress()
            self._check_files()
            self._watch_peers()

    def _watch_peers(self) -> None:
        """Have the gateway watch the other masters, whose nodes it takes over if they fail."""
        # On etcd, the record keeps the names of masters that were replaced, so an address may have several.
        addresses = sorted({*self._record.others(self._config.node_name).values()} - {self._record.address})
        if addresses != self._watched_peers:
            self._gateway.set_peers(self._config.paths.pki / "ca.crt", addresses)
            self._watched_peers = addresses

    def _lock_inode(self) -> int | None:
        """The inode of the store's lock file. The store keeps the file open, so the number is never reused."""
        try:
            return self._lock_file.stat().st_ino
        except FileNotFoundError, NotADirectoryError:
            return None

    def _check_files(self) -> None:
        """Stop serving if the store's files were deleted, because a restart would lose all later writes."""
        config = self._config
        if config.store or self._is_data_dir_deleted():
            return
        for _ in range(2):  # one listing may miss a file that is being renamed
            files = store_guard.StoreFiles.of(config)
            if files.can_follow(self._files) and self._lock_inode() in (self._store_inode, None):
                self._files = files
                return
        self._gateway.set_ready("group", False)
        if not peers.peer_addresses(config):
            self._save_store_from_memory()
        message = f"files in {config.paths.store} were deleted or replaced while in use"
        self._stop_serving(Refusal(message, store_guard.repair_hint(config)))

    def _save_store_from_memory(self) -> None:
        """Rescue the data, whose last copy is in memory. Saving a snapshot makes the store rewrite its files."""
        copy = self._config.paths.run / "rescued"
        try:
            self._gateway.stop()
            self._config.paths.store.mkdir(mode=0o700, exist_ok=True)
            # An `rm -r` may still be running. Write the label file first, so that `rm` cannot remove the directory.
            group_record.write_label(self._config.paths.store, self._record.group)
            self._store.save(copy)
            (self._config.paths.store / store_guard.RESCUE_MARKER).touch()
        except OSError as error:
            log.error("the store could not be saved from memory", extra={"error": str(error)})
        finally:
            copy.unlink(missing_ok=True)

    def _probe_masters(self) -> None:
        record = self._record
        members = list(record.others(self._config.node_name).values())
        former = [each for each in record.former if each not in record.masters.values()]
        for peer in peers.probe(self._config, [*members, *former]):
            if peer.group is None or self._stop.is_set():
                continue
            if record.group.succeeds(peer.group):
                self._notify_stale_master(peer.address)
            elif peer.address in members:
                self._observe_group(peer.group)

    def on_peer_group(self, named: Any) -> None:
        if (group := group_record.parse_group(named)) is None:
            raise StatusError.bad_request("group must have id, recoveries and founded")
        self._observe_group(group)

    def _observe_group(self, group: Group) -> None:
        own = self._record.group
        if group.succeeds(own):
            self._update_record(superseded_by=group)
            self._stop_serving(store_guard.superseded_error(self._record))
        elif group.id == own.id and group.founded > own.founded:  # this master had lost its record
            self._update_record(group=group)
            with suppress(OSError):  # the next start writes the label
                self._announce_group()

    def _notify_stale_master(self, address: str) -> None:
        """Announce this group to a master that predates the last recovery or restore.

        This host makes the contact, because that master may not know this host's address.
        """
        try:
            call_at(self._config, address, "POST", GROUP, {"group": self.group()})
        except (ApiError, Refusal) as error:
            log.warning("a master of an earlier group still runs", extra={"master": address, "error": str(error)})
