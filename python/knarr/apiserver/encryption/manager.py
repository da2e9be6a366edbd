"""`EncryptionManager`: one master's part in the encryption of Secrets."""

import logging
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from knarr import _core
from knarr.apiserver import store_copies
from knarr.apiserver.encryption.state import EncryptionState, KeyChange, Master, MasterProgress, encode
from knarr.apiserver.local import Local, list_master_nodes
from knarr.apiserver.options import Options
from knarr.errors import Conflict, OpenError
from knarr.files.encryption_file import HINT, KEY_BYTES, Key, KeyFile, render
from knarr.files.kube_file import KubeFileError
from knarr.kits.objects import Object
from knarr.kits.polling import Polls
from knarr.kits.system.presence import exists
from knarr.kits.ticks import until_tick

log = logging.getLogger("knarr.apiserver")

ENCRYPTION_FEATURE_LEVEL: Final = 5  # the feature level that allows encrypted values
_BATCH_SIZE: Final = 64  # Secrets that are rewritten at once
_BUSY_SECONDS: Final = 1.0  # The poll interval during a key change. New records end the wait early.
_IDLE_SECONDS: Final = 10.0
_LEVEL_SECONDS_MAX: Final = 30.0
# All masters have these files, so the first key is wrapped with keys derived from them.
_SHARED_SECRETS: Final = ("ca.key", "sa.key")


@contextmanager
def translate_key_errors() -> Iterator[None]:
    """Convert errors of the key file and the store to OpenError."""
    try:
        yield
    except KubeFileError as error:
        raise OpenError(str(error), HINT) from None
    except OSError as error:
        raise OpenError(
            f"the encryption of Secrets cannot be set up: {error}", "see docs/operating/encryption.md"
        ) from None


class EncryptionManager:
    """Enables encryption and rotates keys. Methods raise KubeFileError for the key file, OSError for the store."""

    def __init__(self, store: _core.Store, file: KeyFile, options: Options) -> None:
        self._store, self._core, self._file = store, _core.Encryption(store), file
        self._pki, self._data_dir = Path(options.pki_dir), Path(options.store_dir).parent
        self._name: str = (options.etcd or options.member or {}).get("name", "")
        self._on_etcd = options.etcd is not None
        self._is_rotating_keys = options.host.is_rotating_keys
        self._local: Local | None = None
        self._file_lock = threading.Lock()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="knarr-encryption")
        for secret in (*(key.secret for key in file.load()), *self._shared_keys()):
            self._core.add_key(secret)

    @classmethod
    def open(cls, store: _core.Store, file: KeyFile, options: Options) -> EncryptionManager:
        """Load the keys, before anything else uses the store. If this master cannot read and write all Secrets, close
        the store and raise OpenError."""
        try:
            with translate_key_errors():
                manager = cls(store, file, options)
                for key_id in filter(None, (manager._state().key, *manager._core.census())):
                    manager._require_key(key_id)
                if options.encrypt_new:
                    manager._encrypt_new_cluster()
        except OpenError:
            store.close()
            raise
        return manager

    def _encrypt_new_cluster(self) -> None:
        """Enable encryption if the store is empty and has no other masters."""
        if self._store.stats()["cluster"]["keys"] or len(self._store.members()[1]) > 1:
            return
        self._core.write({}, {})  # a new store raises its feature level after its first write
        if not any(
            self._store.standing()["level"] >= ENCRYPTION_FEATURE_LEVEL for _ in Polls(_LEVEL_SECONDS_MAX, 0.001)
        ):
            raise OSError(f"the new store has not reached feature level {ENCRYPTION_FEATURE_LEVEL}")
        key = self._first_key()
        records = {
            "keyring": self._core.keyring(key.secret, []),
            "change": encode(KeyChange(purge=False, finished=True)),
            "rewritten": key.id.encode(),
            f"masters/{self._name}": encode(MasterProgress(self._this_master().member, key.id)),
        }
        if self._core.write(records, {"keyring": 0}):
            self._file.make_current(key)

    def start(self, local: Local) -> None:
        """Start the background thread that advances key changes until `stop`."""
        self._local = local
        self._thread.start()

    def stop(self) -> None:
        """Stop after the current step. The next start resumes from that point."""
        self._stopped.set()
        self._core.wake()
        if self._thread.ident is not None:
            self._thread.join()
        self._save_lost_key_file()

    def enable(self) -> bool:
        """Enable the encryption of Secrets. Returns False if it was already enabled. Raises Conflict."""
        state = self._current_state()
        if state.key:
            self._core.write({"change": encode(state.change)}, state.unchanged())  # Make all masters report again.
            return False
        if self._store.standing()["level"] < ENCRYPTION_FEATURE_LEVEL:
            raise Conflict("encryption is held back until all masters are upgraded and `knarr upgrade finish` has run")
        # Refuse during `knarr keys rotate`, which replaces the keys that wrap the first encryption key. A lagging
        # master could not unwrap the encryption key, and so could not read the Secret of that rotation either.
        if self._is_rotating_keys():
            raise Conflict("the cluster's keys are being replaced; finish `knarr keys rotate` first")
        return self._begin_key_change(state, self._first_key(), self._shared_keys(), KeyChange(was_plain=True))

    def rotate(self) -> bool:
        """Begin to change the key. Returns False if another change is not finished. Raises Conflict."""
        state = self._current_state()
        if not state.key:
            raise Conflict("Secrets are not encrypted")
        if not state.change.finished:
            return False
        previous = self._require_key(state.key)
        return self._begin_key_change(
            state, self._new_key(), [previous.secret], KeyChange(was_plain=state.change.was_plain)
        )

    def status(self) -> Object:
        state, counts = self._current_state(), self._core.census()
        plain = counts.pop("", 0)
        masters = []
        for master in self._masters() if state.key else ():
            report, down = state.report(master), master.name in state.change.down
            found = {"pending": state.pending(master), "problem": report.problem, "plainCopies": report.plain_copies}
            masters.append({"name": master.name, "down": down, **found})
        return {
            "enabled": bool(state.key),
            "key": state.key,
            "finished": state.change.finished,
            "keyFile": str(self._file.path),
            "secrets": {"currentKey": counts.pop(state.key, 0), "olderKeys": sum(counts.values()), "plain": plain},
            "masters": masters,
        }

    def keys_for_new_master(self) -> str:
        """The content of a joining master's key file; "" if encryption is not enabled."""
        state = self._current_state()
        return render([self._require_key(state.key), *self._file.load()]).decode() if state.key else ""

    def _state(self) -> EncryptionState:
        return EncryptionState(self._core.records())

    def _current_state(self) -> EncryptionState:
        self._core.barrier()
        return self._state()

    def _shared_keys(self) -> list[bytes]:
        return [
            self._core.shared_key((self._pki / name).read_bytes())
            for name in _SHARED_SECRETS
            if exists(self._pki / name)
        ]

    def _require_key(self, key_id: str) -> Key:
        secret = self._core.key(key_id)
        if secret is None:
            path = self._file.path
            where = f"which is not in {path}" if exists(path) else f"but {path} is missing"
            raise KubeFileError(f"Secrets are encrypted with key {key_id}, {where}")
        return Key(secret)

    def _first_key(self) -> Key:
        """Use the key that the administrator has provided, or create one."""
        key = next(iter(self._file.load()), None) or self._new_key()
        self._core.add_key(key.secret)
        return key

    def _new_key(self) -> Key:
        """Create a key, and save it before anything depends on it."""
        key = Key(os.urandom(KEY_BYTES))
        with self._file_lock:
            self._file.add([key])
        self._core.add_key(key.secret)
        return key

    def _begin_key_change(self, state: EncryptionState, key: Key, others: list[bytes], change: KeyChange) -> bool:
        records = {"keyring": self._core.keyring(key.secret, others), "change": encode(change)}
        return self._core.write(records, state.unchanged())

    def _this_master(self) -> Master:
        return Master(self._name, 0 if self._on_etcd else self._store.standing()["member"], True)

    def _masters(self) -> list[Master]:
        members = self._store.members()[1]
        if not self._on_etcd:
            return [Master(each["name"], each["id"], each["heard"]) for each in members]
        running = {each["name"] for each in members}
        return [Master(name, 0, name in running) for name in sorted({*running, *self._master_nodes()})]

    def _master_nodes(self) -> list[str]:
        """The names of the masters' Nodes."""
        if self._local is None:
            raise OSError("the server is starting")
        return [node["metadata"]["name"] for node in list_master_nodes(self._local)]

    def _run(self) -> None:
        logged = ""
        while not self._stopped.is_set():
            try:
                busy, problem = self._advance_key_change()
            except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception; the thread must go on
                busy, problem = True, str(error)
            if problem and problem != logged and not self._stopped.is_set():
                log.warning("the encryption of Secrets cannot proceed", extra={"error": problem})
            logged = problem
            self._core.wait(_BUSY_SECONDS if busy else until_tick(_IDLE_SECONDS))

    def _advance_key_change(self) -> tuple[bool, str]:
        """Take this master's next step. Returns whether work remains, and an error message or ""."""
        for secret in self._shared_keys():  # Reload the keys: `knarr keys rotate` can replace them at runtime.
            self._core.add_key(secret)
        if not self._state().key:
            return False, ""
        self._save_lost_key_file()
        if not self._store.standing()["serves"]:
            return True, ""  # waiting for a leader here would hold up `stop`
        state = self._current_state()
        before = state.report(self._this_master())
        report = replace(before, problem="")
        try:
            with self._file_lock:
                self._file.make_current(self._require_key(state.key))
            report = replace(report, key=state.key)
            if state.rewritten and state.change.purge and report.purged != state.keyring:
                report = self._purge(state, report)
            report = replace(report, plain_copies=self._unencrypted_copies(report.clean_since))
        except (KubeFileError, OSError) as error:
            report = replace(report, problem=str(error))
        try:
            if not state.change.finished and self._store.standing()["leads"]:
                self._step_as_leader(state)
        except OSError as error:
            report = replace(report, problem=report.problem or str(error))
        if report != before:
            self._core.write({f"masters/{self._name}": encode(report)}, {})
        return not state.change.finished or bool(report.problem), report.problem

    def _save_lost_key_file(self) -> None:
        """Write the key file again if it is missing, because this process may have the last copy of the keys."""
        with self._file_lock, suppress(KubeFileError, OSError):  # The next step reports that the file is missing.
            if self._file.write_again_if_lost():
                log.warning("the key file was missing, and is written again", extra={"file": str(self._file.path)})

    def _purge(self, state: EncryptionState, report: MasterProgress) -> MasterProgress:
        if self._stopped.wait(store_copies.COMPACTION_GRACE_SECONDS):
            return report
        store_copies.edit_old_histories(self._data_dir, partial(_core.History.remove_retired_secrets_in, self._store))
        if not state.change.was_plain or report.clean_since:
            self._store.purge(state.revision("rewritten"))
            return replace(report, purged=state.keyring)
        # Delay the purge while a backup runs, because the backup may contain unencrypted values. Only files older than
        # the purge are reported as unencrypted copies, so a backup that finishes later would be missed.
        with store_copies.pausing_backups(self._data_dir) as is_free:
            if not is_free:
                return report
            self._store.purge(state.revision("rewritten"))
            store_copies.delete_leftovers(self._data_dir)
            return replace(report, purged=state.keyring, clean_since=time.time())

    def _unencrypted_copies(self, before: float) -> list[str]:
        copies = [*store_copies.old_stores(self._data_dir), *store_copies.snapshots(self._data_dir)] if before else []
        return [str(path) for path in sorted(copies) if path.stat().st_mtime < before]

    def _step_as_leader(self, state: EncryptionState) -> None:
        """Take the leader's next step in a key change. Writing the record wakes all masters for their own steps."""
        while not state.rewritten and self._core.rewrite(state.key, _BATCH_SIZE):
            if self._stopped.is_set() or self._state().key != state.key:
                return
        masters = self._masters()
        lacking = [each for each in masters if state.report(each).key != state.key]
        if state.handover and not lacking:
            self._core.write(
                {"keyring": self._core.keyring(self._require_key(state.key).secret, [])}, state.unchanged()
            )
        elif not state.rewritten:
            # Wait for masters that are about to save the key, so that one purge is enough.
            if not any(each.responds and not state.report(each).problem for each in lacking):
                self._core.write({"rewritten": state.keyring.encode()}, state.unchanged())
        else:
            pending = [each for each in masters if state.pending(each)]
            down = [each.name for each in pending if not each.responds]
            if (change := replace(state.change, finished=not pending, down=down)) != state.change:
                self._core.write({"change": encode(change)}, state.unchanged())
