"""Finds the machine that holds the volume backups, and warns about volumes that are on that same machine."""

import ipaddress
import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from knarr.client.protocol import Object
from knarr.cluster.config import Config
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.kits.objects import annotations_of, at, name_of
from knarr.kits.system.netns import mount_table
from knarr.kits.text.wording import format_names
from knarr.volumes.conventions.backups import DUE_ANNOTATION, EXCLUDED, is_local_path
from knarr.volumes.master import objects

BACKUPS_ON_SAME_HOST: Final = FaultType("BackupsOnSameHost", "warning")
SAME_HOST_HINT: Final = "set volume-backup-dir to s3://BUCKET/PREFIX, or to a directory that another machine serves"
LINKS_MAX: Final = 40
_REMOTE_TYPE: Final = re.compile(r"nfs4?|cifs|smb3|ceph|9p|virtiofs|lustre|afs|autofs|fuse(\.(?!mergerfs).+)?")
_REMOTE_DEVICE: Final = re.compile(r"/dev/(rbd|nbd|drbd).*")


class Mount(NamedTuple):
    is_remote: bool
    server: str  # the server's address, if the kernel tells it


def holder_of(config: Config) -> str:
    """The address of the machine that holds this master's backups; "" for a remote machine of unknown address."""
    location = config.volume_backup_dir or ""
    if is_url(location):
        server = urlsplit(config.snapshot_s3_endpoint).hostname or ""
    elif (mount := _mount_of(Path(location), _read_mounts())).is_remote:
        server = mount.server
    else:
        return config.node_ip
    with suppress(ValueError):
        return config.node_ip if ipaddress.ip_address(server).is_loopback else server
    return config.node_ip if server in ("localhost", config.node_name) else ""


def _read_mounts() -> dict[Path, Mount]:
    mounts = {}
    for row in (each for each in mount_table() if len(each) > 4):
        kind, source, options = row[-3:]
        server = re.search(r"(?:^|,)addr=([^,]+)", options)
        point = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), row[4])
        is_remote = _REMOTE_TYPE.fullmatch(kind) or _REMOTE_DEVICE.fullmatch(source)
        mounts[Path(point)] = Mount(bool(is_remote) and point != "/", server[1] if server else "")
    return mounts


def _mount_of(path: Path, mounts: Mapping[Path, Mount]) -> Mount:
    """The mount that holds a path. This follows links, but reads nothing on a remote mount, because that may hang."""
    for _ in range(LINKS_MAX):
        for part in (*reversed(path.parents), path):
            if part in mounts and mounts[part].is_remote:
                return mounts[part]
            if os.path.islink(part):
                path = Path(os.path.normpath(part.parent / part.readlink() / path.relative_to(part)))
                break
        else:
            break
    return Mount(False, "")


def same_host_findings(holder: str, location: str, nodes: Iterable[Object], volumes: Iterable[Object]) -> list[Finding]:
    """A single warning for the claims on the machine at address `holder`, except those excluded from backups."""
    if (node := next((each for each in nodes if holder in _addresses(each)), None)) is None:
        return []
    own = (each for each in volumes if is_local_path(each) and objects.host_of(each) == objects.host_name(node))
    claims = {objects.claim_of(each) for each in own if annotations_of(each).get(DUE_ANNOTATION) != EXCLUDED} - {""}
    if not claims:
        return []
    lost = f"{format_names(sorted(claims))} and all {'its' if len(claims) == 1 else 'their'} backups in {location}"
    message = f"if {name_of(node)} is lost, so are {lost}"
    return [BACKUPS_ON_SAME_HOST.finding(host_ref(name_of(node)), message, SAME_HOST_HINT)]


def _addresses(node: Object) -> set[str]:
    return {each["address"] for each in at(node, "status", "addresses") or ()}
