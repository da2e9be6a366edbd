"""Saves each claim in a file before any driver is called. The file stays until the claim is fully unprepared."""

import json
import logging
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from knarr.kits.system.paths import make_directory, sync_directory, write_atomic
from knarr.kits.system.presence import glob

from .claims import AllocatedDevice, Claim, PreparedDevice

log = logging.getLogger(__name__)


def encode(claim: Claim) -> bytes:
    return json.dumps(asdict(claim), default=sorted).encode()


def write(directory: Path, uid: str, content: bytes) -> None:
    make_directory(directory, 0o700)
    write_atomic(directory / f"{uid}.json", content, 0o600)


def remove(directory: Path, uid: str) -> None:
    (directory / f"{uid}.json").unlink(missing_ok=True)
    with suppress(FileNotFoundError):
        sync_directory(directory)


def read_all(directory: Path) -> list[Claim]:
    claims = []
    for path in sorted(glob(directory, "*.json")):
        try:
            claims.append(_decode(path.read_bytes()))
        except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
            log.warning("ignoring the damaged record of a ResourceClaim", extra={"path": path, "error": error})
    return claims


def _decode(content: bytes) -> Claim:
    saved = json.loads(content)
    allocated = [AllocatedDevice(**each) for each in saved["allocated"]]
    prepared = {driver: [PreparedDevice(**each) for each in devices] for driver, devices in saved["prepared"].items()}
    return Claim(saved["namespace"], saved["name"], saved["uid"], allocated, set(saved["pods"]), prepared)
