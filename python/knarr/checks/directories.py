"""Lists the directories that this host writes to, and finds their faults. The agent probes the same list."""

import os
from collections.abc import Iterator

from knarr.checks.host import Host
from knarr.checks.result import Result, from_finding, ok
from knarr.checks.volumes import absent_disk_findings
from knarr.cluster.config import Config
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.conventions.faults import Finding
from knarr.conventions.node_faults import DIRECTORY_FAULTS, DISK_FAILING, DISK_HANGING, report_finding
from knarr.conventions.node_reports import Report
from knarr.kits.system.directory_probe import Directory, DirectoryProbe


def written_directories(config: Config) -> Iterator[Directory]:
    """The directories that this host writes to.

    Any directory below the data directory may be a mount point, or a link to another disk.
    """
    paths = config.paths
    yield Directory(str(paths.data_dir), "the data directory", has_eviction=config.real)
    if config.master:
        yield Directory(str(paths.store), "the store")
        yield Directory(str(paths.history), "the history")
    yield Directory(str(paths.logs), "logs")
    if config.real:
        yield Directory(str(paths.agent / "logs"), "logs")
        yield Directory(str(paths.agent / "log-store"), "logs")
        yield Directory(str(paths.agent / "containerd" / "root"), "containers", has_eviction=True)
        yield Directory(str(paths.data_dir / "volumes"), "volumes", for_pods=True)
    if config.volumes_dir:
        yield Directory(config.volumes_dir, "volumes-dir", for_pods=True)
    if not config.master:
        return
    yield Directory(str(paths.backups), "backups")
    for setting, path in (("snapshot-dir", config.snapshot_dir), ("volume-backup-dir", config.volume_backup_dir)):
        if path and not is_url(path):
            yield Directory(path, setting)
    if config.audit_log_path:
        yield Directory(os.path.dirname(config.audit_log_path), "the audit log")


def directory_findings(config: Config) -> list[Finding]:
    """The faults of this host's disks, whether knarr runs or not. It makes no test write to a disk that looks
    healthy, because monitoring may call this every minute."""
    findings = _probe(config, write=False)
    if any(each.reason in (DISK_HANGING.code, DISK_FAILING.code) for each in findings):
        return findings
    return [*findings, *absent_disk_findings(config)]


def check_directories(config: Config, _host: Host) -> Iterator[Result]:
    results = [from_finding(each) for each in _probe(config, write=True)]
    yield from results or [ok("no directory of knarr is full or read-only")]


def _probe(config: Config, write: bool) -> list[Finding]:
    troubles = DirectoryProbe().probe(written_directories(config), write)
    reports = (Report(DIRECTORY_FAULTS[each.state].code, each.fields()) for each in troubles)
    return [report_finding(config.node_name, each) for each in reports]
