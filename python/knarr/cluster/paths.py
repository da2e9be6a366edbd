"""The layout of a data directory."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from knarr.kits.system.paths import make_directory, write_atomic


@dataclass(frozen=True, slots=True)
class Paths:
    """The files of one data directory."""

    data_dir: Path

    @property
    def config(self) -> Path:
        return self.data_dir / "config.json"

    @property
    def config_copy(self) -> Path:
        """A copy of config.json, which is read if the original is missing."""
        return self.data_dir / "config.copy"

    @property
    def store(self) -> Path:
        return self.data_dir / "store"

    @property
    def pki(self) -> Path:
        return self.data_dir / "pki"

    @property
    def admin_kubeconfig(self) -> Path:
        return self.data_dir / "admin.conf"

    def kubeconfig(self, role: str) -> Path:
        """The kubeconfig of `role` (controllers, agent, proxy)."""
        return self.data_dir / f"{role}.conf"

    @property
    def external(self) -> Path:
        """An empty file that exists once the cluster has data in an external store."""
        return self.store / "external"

    @property
    def masters(self) -> Path:
        """The last known addresses of the masters."""
        return self.data_dir / "masters.json"

    @property
    def invitation(self) -> Path:
        """This master's identity in the group that it joined."""
        return self.data_dir / "invitation"

    @property
    def group(self) -> Path:
        """This host's group of masters, and on a master how far its store has come."""
        return self.data_dir / "group.json"

    @property
    def replaced(self) -> Path:
        """The stores and keys that a restore or a join has replaced."""
        return self.data_dir / "replaced"

    @property
    def backups(self) -> Path:
        """The default directory of backups."""
        return self.data_dir / "backups"

    @property
    def backup_state(self) -> Path:
        return self.data_dir / "backups.json"

    @property
    def snapshot_scratch(self) -> Path:
        """The directory where new snapshots are verified. It is locked while a snapshot is saved."""
        return self.run / "snapshots"

    @property
    def agent(self) -> Path:
        return self.data_dir / "agent"

    @property
    def logs(self) -> Path:
        return self.data_dir / "logs"

    def log(self, role: str) -> Path:
        return self.logs / f"{role}.log"

    @property
    def run(self) -> Path:
        return self.data_dir / "run"

    @property
    def lock(self) -> Path:
        return self.run / "lock"

    @property
    def state(self) -> Path:
        return self.run / "state.json"

    @property
    def log_level(self) -> Path:
        return self.run / "log-level"

    @property
    def controllers_metrics(self) -> Path:
        """The socket from which the server reads the controllers' metrics."""
        return self.run / "controllers.sock"

    @property
    def renewal_failures(self) -> Path:
        """How often the supervisor has failed to renew certificates."""
        return self.run / "renewal-failures"

    @property
    def node_netns(self) -> Path:
        """The network namespace of the node."""
        return self.run / "netns"


def write_private(path: Path, data: bytes) -> None:
    """Write a file with mode 0600 atomically: readers see either the old content or the new one."""
    make_directory(path.parent, 0o700)
    write_atomic(path, data, 0o600)
