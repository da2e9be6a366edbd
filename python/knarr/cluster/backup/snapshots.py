"""`knarr snapshot`: saves the whole cluster to one file with mode 0600, from which new hosts can restore it.

Besides the data, the file has the private keys of the CA, of ServiceAccount tokens and of encrypted Secrets, the
security settings, and the manifests. The file gets its final name only after it was read back and its data was loaded.
"""

import datetime
import json
import os
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from knarr.cluster import encryption, identity
from knarr.cluster.api import masters
from knarr.cluster.api.admin_client import call, get_members, require_master, translate_api_errors
from knarr.cluster.backup import saved_directories, snapshot_file
from knarr.cluster.backup.snapshot_file import (
    ENCRYPTION_KEYS,
    KEYS,
    SECURITY_SETTINGS,
    About,
    SnapshotContents,
    create_store,
)
from knarr.cluster.config import Config
from knarr.cluster.pki.prepare import lock_directory
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings import backup_settings, security, synced
from knarr.cluster.supervision.processes import role_process
from knarr.cluster.waiting import wait_until
from knarr.kits.crypto import age
from knarr.kits.deadline import Deadline
from knarr.kits.system.paths import make_directory, sync_directory
from knarr.kits.system.presence import exists, glob, is_dir
from knarr.kits.text.timestamps import format_time

SAVE_SECONDS_MAX = 600.0  # Give up when the file has not grown for this long.


class Description(About):
    clusterId: str


def save(config: Config, file: Path) -> About:
    """Save a snapshot with all acknowledged writes, while the cluster keeps running. Returns the same as `status`.
    Raises Refusal, OSError."""
    with lock_scratch(config):
        if os.path.lexists(file):
            raise Refusal(f"{file} exists", "name a new file")
        with write_verified_temp(config, file) as about:
            publish_temp_file(file)
    return about


@contextmanager
def lock_scratch(config: Config) -> Iterator[None]:
    """Lock the scratch directory, and delete the leftovers of killed processes. Raises Refusal, OSError."""
    require_master(config)
    scratch = config.paths.snapshot_scratch

    def clean() -> None:
        for path in [*scratch.iterdir(), *glob(config.paths.run, "snapshot-*")]:
            shutil.rmtree(path, ignore_errors=True) if is_dir(path) else path.unlink(missing_ok=True)

    make_directory(scratch, 0o700)
    with lock_directory(scratch):
        clean()
        try:
            yield
        finally:
            clean()


def temp_path_of(file: Path) -> Path:
    return file.with_name(f".{file.name}.part")


@contextmanager
def write_verified_temp(config: Config, file: Path) -> Iterator[About]:
    """Write and verify a snapshot at the temporary path of `file`, and yield its description. The caller holds
    `lock_scratch`, and may then call `publish_temp_file`. Raises Refusal, OSError."""
    draft = temp_path_of(file)
    recipients = config.snapshot_recipients
    # The master lacks the administrator's private keys, so it verifies the file with a throwaway key.
    identities = [age.new_identity()] if recipients else []
    try:
        draft.unlink(missing_ok=True)
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as out:
            about, data = save_store(config)
            backup_settings.require_space(config, file.parent, data.stat().st_size)
            snapshot_file.write(
                out, about, collect_files(config), data, [*recipients, *map(age.recipient_of, identities)]
            )
            data.unlink()
            out.flush()
            os.fsync(out.fileno())
            os.posix_fadvise(out.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # verify the disk, not the cache
        yield trial_restore(draft, identities, config.paths.snapshot_scratch).about
    except OSError as cause:
        if cause.filename in (None, str(draft)):
            cause.filename = file
        raise os_error_refusal(cause) from None
    finally:
        with suppress(OSError):
            draft.unlink()


def publish_temp_file(file: Path) -> None:
    temp_path_of(file).rename(file)
    sync_directory(file.parent)


def save_store(config: Config) -> tuple[About, Path]:
    """Have the server copy its store to a file. Returns the description and the file. Raises Refusal, OSError."""
    members = get_members(config)
    # Estimate the space from the live data, because the file's size is known only after the server has written it.
    backup_settings.require_free_bytes(
        config.paths.data_dir, members["live_bytes"] + backup_settings.STORE_RESERVE_BYTES
    )
    about: About = {
        "cluster": members["cluster"],
        "group": members.get("group"),
        "taken": format_time(datetime.datetime.now(datetime.UTC)),
        "by": config.node_name,
        "masters": masters.known_addresses(config),
        "settings": synced.current_shared(config) | {"cluster_id": identity.cluster_id(config)},
    }
    with translate_api_errors("cannot save a snapshot"):
        if members["standing"]["serves"] or members["standing"].get("leader") is not None:
            call(config, "GET", "/api/v1/namespaces/default")  # a read waits until this master has caught up
        else:
            about["noLeader"] = True
        data = Path(call(config, "POST", "/knarr/v1/snapshots", {})["file"])
    await_store_file(config, data)
    return about, data


def collect_files(config: Config) -> dict[str, bytes]:
    """Read the keys and settings. Call this after saving the store, so that the files include the encryption key of
    every saved Secret. Raises Refusal, OSError."""
    with lock_directory(config.paths.data_dir):  # A rotation replaces the key files one by one.
        files = {name: (config.paths.data_dir / name).read_bytes() for name in KEYS}
    files[SECURITY_SETTINGS] = json.dumps(security.shared_settings(config)).encode()
    if (keys := encryption.backup_keys(config)) is not None:
        files[ENCRYPTION_KEYS] = keys
    return files | saved_directories.to_members(saved_directories.collect(config))


def await_store_file(config: Config, data: Path) -> None:
    """Wait until the server has written its store to `data`. Raises Refusal."""
    failed, hint = data.with_suffix(".failed"), f"see {config.paths.log('server')}"
    server, deadline = role_process(config, "server"), Deadline(SAVE_SECONDS_MAX)

    def pending() -> str:
        if exists(data):
            return ""
        if exists(failed):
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


def status(file: Path, identities: Sequence[str] = ()) -> Description:
    """The description in a snapshot: clusterId, taken, by, masters, settings, bytes. Raises Refusal, OSError."""
    return _describe(snapshot_file.read(file, identities))


def verify(file: Path, identities: Sequence[str] = ()) -> Description:
    """Restore a snapshot into a temporary directory, and return its description. Raises Refusal, OSError."""
    with tempfile.TemporaryDirectory(prefix="knarr-verify-") as scratch:
        return _describe(trial_restore(file, identities, Path(scratch)))


def _describe(contents: SnapshotContents) -> Description:
    return {"clusterId": contents.cluster_id, **contents.about}


def trial_restore(file: Path, identities: Sequence[str], scratch: Path) -> SnapshotContents:
    contents = snapshot_file.read(file, identities, scratch / "data")
    create_store(file, scratch / "store", scratch / "data", "trial", "127.0.0.1:1", 0)
    return contents


def create_key(file: Path) -> str:
    """Write a new private key, as `age-keygen` does. Returns its public key. Raises Refusal, OSError."""
    private_key = age.new_identity()
    recipient = age.recipient_of(private_key)
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        raise Refusal(f"{file} exists", "name a new file") from None
    try:
        with os.fdopen(descriptor, "w") as out:
            out.write(f"# public key: {recipient}\n{private_key}\n")
            out.flush()
            os.fsync(descriptor)
    except OSError as error:
        file.unlink()
        error.filename = str(file)
        raise
    sync_directory(file.parent)
    return recipient
