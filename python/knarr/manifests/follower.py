"""Applies a master's manifests directory at the start and when it changes. It never deletes an object.

    new stamp --> unchanged for one poll, and not open for writing --> read --> offered (records.py) --> applied

A step that fails is repeated with a back-off, and whenever another file changes. Objects that were applied are not
applied again until their file changes. `knarr status` reads the outcome from a file, and checks that the applied
objects still exist. A deleted object is not created again here: its owner may first want to restore its volumes.
"""

import asyncio
import json
import logging
import time
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.cluster.paths import write_private
from knarr.files.own_files import FileError
from knarr.kits.system.presence import exists
from knarr.kits.tasks import Backoff
from knarr.manifests import deleted_claims, directory, records
from knarr.manifests.apply import Resources, apply_files, served_resources
from knarr.manifests.reader import Manifest, read_each_manifest

if TYPE_CHECKING:
    from knarr.manifests.state import FileState

POLL_SECONDS: Final = 2.0
RETRY_SECONDS_MAX: Final = 60.0
GONE_FILES_MAX: Final = 1000
"""The most deleted files that are remembered, so that a file that comes back does not count as edited."""
# All files and masters share one field manager, so that an object can move to another file or master.
FIELD_MANAGER: Final = "knarr-manifests"
log = logging.getLogger(__name__)


@dataclass(slots=True)
class _File:
    stamp: str
    is_edited: bool  # The file has changed while this master ran, and has not been offered since.
    digest: str = ""  # Empty until the file has been read.
    object_count: int = 0
    pending: list[Manifest] = field(default_factory=list)
    applied: dict[str, tuple[int, str]] = field(default_factory=dict)  # Each object's line and title, by API path.
    errors: list[FileError] = field(default_factory=list)  # Line 0 stands for the whole file.
    malformed: list[FileError] = field(default_factory=list)  # These errors stay until the file changes.


def _is_short_lived(manifest: Manifest) -> bool:
    """Whether the cluster itself deletes such an object when it expires."""
    if manifest.kind == "Job":
        return "ttlSecondsAfterFinished" in (manifest.body.get("spec") or {})
    is_token = manifest.body.get("type") == "bootstrap.kubernetes.io/token"
    return is_token or manifest.kind in ("Event", "CertificateSigningRequest")


class DirectoryFollower:
    def __init__(self, client: HttpClient, root: Path, master: str, state_file: Path) -> None:
        self._client = client
        self._root = root
        self._master = master
        self._state_file = state_file
        self._known_stamps: dict[str, str] = {}  # including the stamps of files that are gone
        self._last_stamps: dict[str, str] = {}
        self._files: dict[str, _File] = {}
        # The digests of each file's objects, by key. They are kept while the file is being edited or is invalid.
        # Otherwise another file's definition of the same object could be applied meanwhile, and remove fields.
        self._declared: dict[str, dict[tuple[str, str, str, str], str]] = {}
        self._backoff = Backoff(POLL_SECONDS, RETRY_SECONDS_MAX)
        self._retry_at = 0.0
        self._is_saved = False

    async def run(self) -> None:
        while True:
            await self.poll(time.monotonic())
            await asyncio.sleep(POLL_SECONDS)

    async def poll(self, now: float) -> None:
        """Look at the directory once, and apply what is due."""
        stamps = await asyncio.to_thread(directory.scan, self._root)
        if has_changed := self._note_changes(stamps):
            self._backoff.reset()
            self._retry_at = now
        due = {name: file for name, file in sorted(self._files.items()) if file.pending or not file.digest}
        if due and now >= self._retry_at:
            await self._process(due)
            self._retry_at = now + self._backoff.next()
            has_changed = True
        self._is_saved &= not has_changed
        if not self._is_saved or not exists(self._state_file):
            self._save()

    def _note_changes(self, stamps: dict[str, str]) -> bool:
        # The first files to appear do not count as edited, because the directory may be mounted or filled late.
        if not self._known_stamps:
            self._known_stamps = dict(stamps)
        before = self._files
        self._files = {name: file for name, file in before.items() if stamps.get(name) == file.stamp}
        has_changed = len(self._files) != len(before)
        for name, stamp in stamps.items():
            if name not in self._files and self._last_stamps.get(name) == stamp:
                self._files[name] = _File(stamp, is_edited=self._known_stamps.get(name) != stamp)
                self._known_stamps[name] = stamp
                has_changed = True
        self._last_stamps = stamps
        self._declared = {name: digests for name, digests in self._declared.items() if name in stamps}
        for name in [name for name in self._known_stamps if name not in stamps][:-GONE_FILES_MAX]:
            del self._known_stamps[name]
        return has_changed

    async def _process(self, due: dict[str, _File]) -> None:
        known = {(name, str(error)) for name, file in due.items() for error in file.errors}
        for file in due.values():
            file.errors = []
        if unread := {name: file for name, file in due.items() if not file.digest}:
            await asyncio.to_thread(self._read, unread)
        in_force = {name: file for name, file in due.items() if file.pending and await self._offer(name, file)}
        if in_force:
            await self._apply(in_force)
        for name, file in due.items():
            file.errors += file.malformed
            if not file.errors:
                log.info("manifest applied", extra={"file": name, "objects": file.object_count})
            for error in file.errors:
                # Do not log the error's text, because it may quote a Secret, and logs may be shipped.
                if (name, str(error)) not in known:
                    log.warning("manifest not applied: see `knarr status`", extra={"file": name, "line": error.line})

    def _read(self, files: dict[str, _File]) -> None:
        unfinished = directory.open_for_writing(self._root / name for name in files)
        for name, file in files.items():
            try:
                data = directory.read_file(self._root, name)
                if self._root / name in unfinished or directory.stamp_of(self._root / name) != file.stamp:
                    raise ValueError("a program is still writing it")
                manifests, malformed = read_each_manifest(data)
                digests = {each.key: records.digest_of([each.body]) for each in manifests}
                file.digest = records.digest_of(each.body for each in manifests)
            except FileError as error:
                file.errors = [error]
            except Exception as error:  # noqa: BLE001 - the other files must be applied
                file.errors = [FileError(0, getattr(error, "strerror", None) or str(error))]
            else:
                file.pending = manifests
                file.malformed = malformed
                file.object_count = len(digests)
                self._declared[name] = self._declared.get(name, {}) | digests if malformed else digests

    async def _offer(self, name: str, file: _File) -> bool:
        """Offer this master's copy of the file to the cluster (records.py). Returns whether that copy is in force."""
        try:
            record = await records.offer(self._client, name, file.digest, self._master, file.is_edited)
        except ApiError as error:
            file.errors = [FileError(0, f"cannot record it in the cluster: {error.message}")]
            return False
        file.is_edited = False
        if record.digest != file.digest:
            file.errors = [FileError(0, record.conflict)]
        return not file.errors

    async def _apply(self, files: dict[str, _File]) -> None:
        errors = self._contradictions(files)
        wanted = [each for file in files.values() for each in file.pending if each not in errors]
        resources: Resources = {}
        try:
            errors |= await deleted_claims.hold_back(self._client, wanted)
            batches = [[each for each in file.pending if each not in errors] for file in files.values()]
            errors |= await apply_files(self._client, batches, FIELD_MANAGER)
            resources = await served_resources(self._client)
        except ApiError as error:
            errors |= {each: each.error(error.message) for each in wanted}
        for file in files.values():
            for each in file.pending:
                resource = resources.get((each.body["apiVersion"], each.kind))
                if resource and each not in errors and not _is_short_lived(each):
                    file.applied[resource.path(each.namespace, each.name)] = each.line, f"{each.kind} {each.name}"
            file.pending = [each for each in file.pending if each in errors]
            file.errors = [errors[each] for each in file.pending]

    def _contradictions(self, files: dict[str, _File]) -> dict[Manifest, FileError]:
        """An error for each pending object that another file defines differently.

        Such an object is not applied, because the order of the file names must not decide which definition wins.
        """
        definitions = defaultdict(list)
        for name, digests in self._declared.items():
            for key, digest in digests.items():
                definitions[key].append((name, digest))
        errors = {}
        for each in (manifest for file in files.values() for manifest in file.pending):
            own = records.digest_of([each.body])
            if others := [name for name, digest in definitions[each.key] if digest != own]:
                errors[each] = each.error(f"{others[0]} has a different definition of it; keep only one")
        return errors

    def _save(self) -> None:
        state: dict[str, FileState] = {
            name: {
                "stamp": file.stamp,
                "digest": file.digest,
                "objects": file.object_count,
                "applied": file.applied,
                "errors": [{"line": each.line, "message": each.problem} for each in file.errors],
            }
            for name, file in self._files.items()
        }
        write_private(self._state_file, json.dumps(state).encode())
        self._is_saved = True
