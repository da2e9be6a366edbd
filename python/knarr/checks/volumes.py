"""Checks the disk of `volumes-dir`."""

import errno
import shlex
from collections.abc import Iterator
from pathlib import Path

from knarr.checks.host import Host
from knarr.checks.result import Result, from_finding, ok
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.kits.system.directory_probe import Directory, DirectoryProbe
from knarr.volumes.disk.local_volumes import DISK_ID, LocalVolumes

DISK_ABSENT = FaultType("VolumesDiskAbsent")


def disk_problem(config: Config) -> Refusal | None:
    """The error for a disk that is not mounted. Raises OSError."""
    if not config.volumes_dir:
        return None
    troubles = DirectoryProbe().probe([Directory(config.volumes_dir, "", is_foreign=True)])
    if any(each.state == "hanging" for each in troubles):
        raise OSError(errno.ETIMEDOUT, "it does not respond")
    directory = Path(config.volumes_dir)
    if not LocalVolumes(config.paths.data_dir, directory).is_disk_absent():
        return None
    marker = shlex.quote(str(directory / DISK_ID))
    return Refusal(
        f"the disk of {directory} (volumes-dir) is not mounted, or was replaced; pods with volumes there wait",
        f"mount it, and the pods start by themselves. For a new disk, create the directory and run `touch {marker}`",
    )


def absent_disk_findings(config: Config) -> Iterator[Finding]:
    where = host_ref(config.node_name)
    try:
        problem = disk_problem(config)
    except OSError as error:
        problem = Refusal(f"{config.volumes_dir} (volumes-dir) cannot be read: {error.strerror}", "check its disk")
    if problem:
        yield DISK_ABSENT.finding(where, problem.message, problem.hint, fields={"path": config.volumes_dir or ""})


def check_volumes_disk(config: Config, _host: Host) -> Iterator[Result]:
    results = [from_finding(each) for each in absent_disk_findings(config)]
    yield from results or [ok(f"the disk of {config.volumes_dir} is there")]
