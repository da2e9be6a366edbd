"""`knarr snapshot`: saves the whole cluster to one file with mode 0600, from which new hosts can restore it.

The file is a tar archive with `about.json`, `store` (the data, in the store's own format), and the private keys of
the CA and for ServiceAccount tokens. Without these keys, existing certificates and tokens would become invalid.
"""

from __future__ import annotations

import datetime
import io
import json
import os
import tarfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from knarr.cluster import encryption
from knarr.cluster.config import Config, is_given, remembered, resolved, settle, write_private
from knarr.cluster.group import group
from knarr.cluster.health import call, failing_as
from knarr.cluster.prepare import make_data_dir
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervisor import role_of
from knarr.cluster.waiting import wait_until
from knarr.kits.deadline import Deadline
from knarr.kits.paths import sync_directory

KEYS = ("ca.crt", "ca.key", "sa.key", "sa.pub")
ENCRYPTION_KEYS = "encryption-config.yaml"
SAVE_SECONDS_MAX = 600.0  # without the file growing


def save(config: Config, file: Path) -> dict[str, Any]:
    """Save everything acknowledged so far, while the cluster keeps running. Returns the same as `status`. Raises
    Refusal, OSError."""
    if file.exists():
        raise Refusal(f"{file} exists", "name a new file")
    found = group(config)
    with failing_as("cannot save a snapshot"):
        data = Path(call(config, "POST", "/knarr/v1/snapshots", {})["file"])
    await_written(config, data)
    about = {
        "cluster": found["cluster"],
        "taken": f"{datetime.datetime.now(datetime.UTC):%Y-%m-%dT%H:%M:%SZ}",
        "by": config.node_name,
        "settings": config.shared(),
    }
    part = file.with_name(f".{file.name}.{os.getpid()}")
    try:
        with os.fdopen(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as raw:
            with tarfile.open(fileobj=raw, mode="w") as archive:
                text = json.dumps(about, indent=1).encode()
                head = tarfile.TarInfo("about.json")
                head.size, head.mode = len(text), 0o600
                archive.addfile(head, io.BytesIO(text))
                for name in KEYS:
                    archive.add(config.paths.pki / name, f"pki/{name}")
                if (keys := encryption.backup_keys(config)) is not None:
                    head = tarfile.TarInfo(ENCRYPTION_KEYS)
                    head.size, head.mode = len(keys), 0o600
                    archive.addfile(head, io.BytesIO(keys))
                archive.add(data, "store")
            raw.flush()
            os.fsync(raw.fileno())
        part.rename(file)
        sync_directory(file.parent)
    finally:
        part.unlink(missing_ok=True)
        data.unlink()
    return status(file)


def await_written(config: Config, data: Path) -> None:
    """Wait until the server has written its store to `data`. Raises Refusal."""
    failed, hint = data.with_suffix(".failed"), f"see {config.paths.log('server')}"
    server, deadline = role_of(config, "server"), Deadline(SAVE_SECONDS_MAX)

    def pending() -> str:
        if data.exists():
            return ""
        if failed.exists():
            why = failed.read_text()
            failed.unlink()
            raise Refusal(f"the snapshot could not be written: {why}", "check the free space on the store's disk")
        if server is not None and not server.alive():
            raise Refusal("the server ended while it was writing the snapshot", hint)
        size = 0
        with suppress(FileNotFoundError):
            size = data.with_suffix(".part").stat().st_size
        deadline.progress(size)
        return f"the server has written {size} bytes"

    wait_until("the snapshot", pending, deadline, hint)


def status(file: Path) -> dict[str, Any]:
    """The description in a snapshot: cluster, taken, by, settings, bytes. Raises Refusal, OSError."""
    with opened(file) as archive:
        about: dict[str, Any] = json.loads(content(archive, "about.json", file))
        return about | {"bytes": archive.getmember("store").size}


def opened(file: Path) -> tarfile.TarFile:
    try:
        return tarfile.open(file)
    except tarfile.TarError:
        raise Refusal(f"{file} is not a snapshot", "name a file from `knarr snapshot save`") from None


def content(archive: tarfile.TarFile, name: str, file: Path) -> bytes:
    try:
        found = archive.extractfile(name)
    except KeyError:
        found = None
    if found is None:
        raise Refusal(f"{file} is not a snapshot: it lacks {name}", "name a file from `knarr snapshot save`")
    return found.read()


def restore(data_dir: str | None, file: Path, given: Mapping[str, Any], say: Callable[[str], None]) -> None:
    """Make this host the first master of the cluster in a snapshot. Raises Refusal, OSError."""
    from knarr import _core

    directory = resolved(data_dir)
    if remembered(directory):
        raise Refusal(
            f"{directory} holds a cluster", "delete it with `knarr reset`, or name another directory with --data-dir"
        )
    if given.get("store"):
        raise Refusal("a snapshot is restored into a data directory", "leave out --store, then use `knarr store copy`")
    about = status(file)
    config = settle(directory, {**about["settings"], **{key: value for key, value in given.items() if is_given(value)}})
    make_data_dir(config.paths)
    scratch = config.paths.run / "restored"
    scratch.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        with opened(file) as archive:
            for name in KEYS:
                write_private(config.paths.pki / name, content(archive, f"pki/{name}", file))
            if ENCRYPTION_KEYS in archive.getnames():
                encryption.restore_keys(config, content(archive, ENCRYPTION_KEYS, file))
            data = archive.extractfile("store")
            with os.fdopen(os.open(scratch, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as out:
                while data is not None and (piece := data.read(1 << 20)):
                    out.write(piece)
        _core.Store.restore(config.paths.store, scratch, config.node_name, config.member_address)
    except OSError as cause:
        raise Refusal(
            f"{file} cannot be restored: {cause}", "check that the file is complete and that there is enough space"
        ) from None
    finally:
        scratch.unlink(missing_ok=True)
    config.save()
    say(f"the cluster of {about['taken']} is in {directory}: start it with `knarr up`")
