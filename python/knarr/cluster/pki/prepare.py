"""Creates everything that must exist before a role starts: the data directory, certificates, kubeconfigs.

A short-lived child process checks and creates the certificates, so that long-lived processes do not have to load the
libraries for that.
"""

import fcntl
import json
import os
import pwd
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
lazy import hashlib

from knarr.cluster.api import masters
from knarr.cluster.child import run_in_child
from knarr.cluster.config import Config, bracket_ipv6, saved_settings, write_private
from knarr.cluster.paths import Paths
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.waiting import wait_until
from knarr.kits.deadline import Deadline
from knarr.kits.system.paths import make_directory, read_if_present
from knarr.kits.system.presence import exists, is_dir, is_file
lazy from knarr.cluster.documents import CertificateStamp
lazy from knarr.cluster.pki import host_certificates

RENEWAL_CHECK_SECONDS = 24 * 3600
LOCK_SECONDS_MAX = 300.0
STAMP = "checked.json"
STAMP_VERSION = 3  # Raise this when a release needs different certificates, to invalidate older stamps.
CHECKED_SUFFIXES = (".crt", ".key", ".pub", ".state", ".address")
KEPT_VOLUMES = ("volumes", "volume-records")  # `knarr leave` keeps these entries; see volumes/disk/local_volumes.py.
LOST_AND_FOUND = "lost+found"  # This folder exists if a disk is mounted as the data directory.
# These entries are left behind if a first start, a join or a restore is interrupted. They include the temporary files
# of atomic writes.
#: The user may write this file before the first start.
REGISTRIES_FILE = "registries.yaml"
PARTIAL_START_FILES = re.compile(
    r"pki|run|store|history|replaced"
    r"|\.?(invitation|(masters|config|group)\.json|config\.copy|(agent|proxy)\.conf)(\..+)?"
)


def prepare(config: Config) -> None:
    """Create the data directory and everything that the roles need in it. Raises Refusal.

    If this fails for a new cluster, whatever was created is removed again.
    """
    paths = config.paths
    existed = exists(paths.data_dir)
    make_data_dir(paths)
    was_empty = is_unused(paths)
    try:
        with lock_directory(paths.data_dir):
            forget_previous_address(config)
            run_in_child(lambda: ensure_certificates(config), "the certificates could not be created", paths.pki)
            config.save()
    except BaseException as cause:  # This includes KeyboardInterrupt.
        if was_empty:
            remove_partial_cluster(paths, existed)
        if isinstance(cause, OSError):
            raise os_error_refusal(cause, paths.data_dir) from None
        raise


def forget_previous_address(config: Config) -> None:
    """Drop a single master's old address, which would otherwise look like a second master."""
    saved = saved_settings(config.data_dir)
    if config.master and saved and saved["node_ip"] != config.node_ip:
        previous = f"{bracket_ipv6(saved['node_ip'])}:{saved.get('port')}"
        if masters.known_addresses(config) == [previous]:
            config.paths.masters.unlink()


@contextmanager
def lock_directory(directory: Path) -> Iterator[None]:
    """Hold an exclusive lock on a directory. Raises Refusal if another process holds it for too long."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)

    def pending() -> str:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return "another process holds it"
        return ""

    try:
        wait_until(f"the lock of {directory}", pending, Deadline(LOCK_SECONDS_MAX), "find that process with `lslocks`")
        yield
    finally:
        os.close(descriptor)


def is_unused(paths: Paths) -> bool:
    """Whether the data directory holds nothing but what the user has prepared."""
    return all(path.name == REGISTRIES_FILE for path in paths.data_dir.iterdir())


def remove_partial_cluster(paths: Paths, existed: bool) -> None:
    """Remove what a failed first start has written, and the data directory too unless it `existed` before."""
    for path in paths.data_dir.iterdir() if existed else (paths.data_dir,):
        if existed and path.name == REGISTRIES_FILE:
            continue
        if is_dir(path):
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)


def make_data_dir(paths: Paths) -> None:
    directory = paths.data_dir
    another = "name another directory with --data-dir"
    try:
        make_directory(directory, 0o700)
        entries = [entry.name for entry in directory.iterdir()]
    except FileExistsError, NotADirectoryError:
        raise Refusal(f"{directory} is not a directory", another) from None
    except PermissionError as cause:
        raise Refusal(f"{directory} cannot be used by this user: {cause.strerror}", another) from None
    except OSError as cause:
        raise Refusal(f"{directory} cannot be created: {cause.strerror}", another) from None
    owner = directory.stat().st_uid
    if owner != os.geteuid() and (entries or os.geteuid() != 0):
        raise Refusal(f"{directory} belongs to {user_name(owner)}", f"run as that user, or {another}")
    if not os.access(directory, os.W_OK | os.X_OK):
        raise Refusal(f"{directory} cannot be written by this user", another)
    if not may_hold_cluster(paths, entries):
        raise Refusal(
            f"{directory} is not empty and holds no cluster", "name an empty or new directory with --data-dir"
        )
    os.chmod(directory, 0o700)


def may_hold_cluster(paths: Paths, entries: list[str]) -> bool:
    """Whether a directory with these entries is empty or knarr's. The test is strict, because `knarr reset` deletes
    everything in the directory, and many other directories have a `pki` or a `config.json` too."""
    names = set(entries) - {LOST_AND_FOUND, REGISTRIES_FILE, *_kept_names(paths)}
    if not names or saved_settings(str(paths.data_dir)) or has_only_kept_data(paths.data_dir):
        return True
    lost_its_settings = all(exists(paths.kubeconfig(role)) for role in ("agent", "proxy"))
    return exists(paths.pki) and (lost_its_settings or all(map(PARTIAL_START_FILES.fullmatch, names)))


def has_only_kept_data(directory: Path) -> bool:
    """Whether this directory holds only what `leave` or `reset` has kept, and perhaps leftovers of a failed join."""
    try:
        names = {entry.name for entry in directory.iterdir()}
    except OSError:
        return False
    kept = _kept_names(Paths(directory))
    others = names - {*kept, LOST_AND_FOUND}
    is_a_host = bool(others & {"store", "config.json", "config.copy"})
    return bool(kept) and not is_a_host and all(map(PARTIAL_START_FILES.fullmatch, others))


def _kept_names(paths: Paths) -> set[str]:
    names = set(KEPT_VOLUMES) if is_dir(paths.data_dir / KEPT_VOLUMES[1]) else set()
    if is_file(paths.kept_backups):
        names |= {paths.kept_backups.name, *(each.parts[0] for each in read_kept_backups(paths))}
    return names


def read_kept_backups(paths: Paths) -> list[Path]:
    """The backups of earlier clusters, relative to the data directory. Raises OSError."""
    listed = read_if_present(paths.kept_backups).split(b"\0")
    return [Path(os.fsdecode(each)) for each in listed if each]


def user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"


def certificates_current(config: Config) -> bool:
    """Whether the certificates were checked for these settings within the last day, and no file has changed since."""
    try:
        stamp: CertificateStamp = json.loads((config.paths.pki / STAMP).read_bytes())
        age = time.time() - stamp["at"]
        same = stamp["version"] == STAMP_VERSION and stamp["for"] == repr(config)
        return bool(same and 0 <= age < RENEWAL_CHECK_SECONDS and stamp["files"] == credential_digests(config))
    except OSError, ValueError, KeyError, TypeError:
        return False


def may_need_renewal(config: Config) -> bool:
    """False if `prepare` has found that this node's certificates are not due for renewal. The node then skips the
    renewal process when it starts."""
    try:
        stamp: CertificateStamp = json.loads((config.paths.pki / STAMP).read_bytes())
        return stamp["due"]
    except OSError, ValueError, KeyError, TypeError:
        return True


def credential_digests(config: Config) -> dict[str, str]:
    """The current certificates, keys and kubeconfigs: path to digest. Raises OSError if one is missing."""
    paths = [path for path in sorted(config.paths.pki.iterdir()) if path.suffix in CHECKED_SUFFIXES]
    return {str(path): hashlib.sha256(path.read_bytes()).hexdigest() for path in [*paths, *kubeconfig_paths(config)]}


def kubeconfig_paths(config: Config) -> list[Path]:
    if not config.master:
        return [config.paths.kubeconfig(role) for role in ("agent", "proxy")]
    roles = ("controllers", "agent", "proxy")
    paths = [config.paths.admin_kubeconfig, *(config.paths.kubeconfig(role) for role in roles)]
    return [*paths, *([Path(config.kubeconfig)] if config.kubeconfig else [])]


def ensure_certificates(config: Config) -> None:
    """Check the certificates, and create what is missing. Raises Refusal, OSError."""
    if certificates_current(config):
        return
    host_certificates.ensure(config)
    stamp: CertificateStamp = {
        "version": STAMP_VERSION,
        "for": repr(config),
        "at": time.time(),
        "files": credential_digests(config),
    }
    if not config.master:
        stamp["due"] = host_certificates.is_renewal_due(config)
    write_private(config.paths.pki / STAMP, json.dumps(stamp).encode())
