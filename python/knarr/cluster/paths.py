"""The layout of a data directory."""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from knarr.kits.system.paths import make_directory, write_atomic


@lru_cache(maxsize=256)  # Without a cache, periodic checks spend more time building paths than reading the files.
def _join(directory: Path, name: str) -> Path:
    return directory / name


@dataclass(frozen=True, slots=True)
class _Entry:
    """An attribute of `Paths`: a fixed path below the data directory."""

    path: str

    def __get__(self, paths: Paths, owner: type) -> Path:
        return _join(paths.data_dir, self.path)


@dataclass(frozen=True, slots=True)
class Paths:
    """The files of one data directory."""

    data_dir: Path

    config = _Entry("config.json")
    config_copy = _Entry("config.copy")  # Read if config.json is missing.
    synced_settings = _Entry("cluster-settings.json")  # The cluster's last known values of the synced settings.
    store = _Entry("store")
    external = _Entry("store/external")  # An empty file that exists once the cluster has data in etcd.
    history = _Entry("history")  # The recorded changes. They refer to the revisions of the store.
    pki = _Entry("pki")
    ipv6_address = _Entry("pki/ipv6.address")  # The detected IPv6 address, for the serving certificate.
    admin_kubeconfig = _Entry("admin.conf")
    masters = _Entry("masters.json")  # The last known addresses of the masters.
    invitation = _Entry("invitation")  # This master's identity in the group that it joined.
    group = _Entry("group.json")  # This host's group of masters and, on a master, its store's applied index.
    progress = _Entry("progress")  # The applied index, if it has grown since group.json was written.
    replaced = _Entry("replaced")  # The stores and keys that a restore or a join has replaced.
    backups = _Entry("backups")  # The default directory of backups.
    kept_backups = _Entry("kept-backups")  # The paths that `reset` or `leave` has kept, separated by NUL bytes.
    backup_state = _Entry("backups.json")
    fallback_state = _Entry("backups-fallback.json")  # The backups that were made while snapshot-dir was unusable.
    volume_backup_target = _Entry("volume-backup-target")  # The id and the location of `volume-backup-dir`.
    unsaved_password = _Entry("volume-backup-password")  # The password for a new bucket, until it is confirmed.
    volume_backup_cache = _Entry("run/restic-cache")
    built_images = _Entry("built-images.json")  # The copies that `knarr image build` has left with the builder.
    compose_builds = _Entry("compose-builds.json")  # The resulting image of each build by `compose up`.
    notifications = _Entry("notifications.json")  # The reported faults, and the messages that are yet to be sent.
    agent = _Entry("agent")
    logs = _Entry("logs")
    run = _Entry("run")
    lock = _Entry("run/lock")
    state = _Entry("run/state.json")
    handover = _Entry("run/handover")  # The pid of a server that must hand over its leadership before it stops.
    log_level = _Entry("run/log-level")
    snapshot_scratch = _Entry("run/snapshots")  # New snapshots are verified here, with the directory locked.
    controllers_metrics = _Entry("run/controllers.sock")  # The server reads the controllers' metrics here.
    renewal_failures = _Entry("run/renewal-failures")  # The number of failed certificate renewals.
    node_netns = _Entry("run/netns")  # The inode of the node's network namespace.
    manifest_state = _Entry("run/manifests.json")  # The outcome for each file of the manifests directory.
    refusals = _Entry("run/refusals.json")  # Why roles cannot start, for `knarr status`.
    unit_failure = _Entry("run/failure.json")  # Why the systemd unit's supervisor last failed.

    def kubeconfig(self, role: str) -> Path:
        """The kubeconfig of `role` (controllers, agent, proxy)."""
        return self.data_dir / f"{role}.conf"

    def loaded_keys(self, role: str) -> Path:
        """The file in which `role` records the serial of the key rotation state that it has loaded."""
        return _join(self.run, f"keys.{role}")

    def log(self, role: str) -> Path:
        return _join(self.logs, f"{role}.log")


@lru_cache(maxsize=16)
def paths_of(data_dir: str) -> Paths:
    return Paths(Path(data_dir))


def write_private(path: Path, data: bytes) -> None:
    """Write a file with mode 0600 atomically: readers see either the old content or the new one."""
    make_directory(path.parent, 0o700)
    write_atomic(path, data, 0o600)
