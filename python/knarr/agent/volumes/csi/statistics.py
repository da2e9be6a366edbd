"""How full a CSI volume is, with the field names of kubelet's stats summary."""

import logging

from ..errors import DriverError
from .driver import Driver, call
from .records import Record

log = logging.getLogger(__name__)

CALL_SECONDS = 3.0
"""The timeout of a measurement. It must fit into Prometheus' scrape timeout of ten seconds."""
_FIELDS = {
    "BYTES": {"total": "capacityBytes", "available": "availableBytes", "used": "usedBytes"},
    "INODES": {"total": "inodes", "available": "inodesFree", "used": "inodesUsed"},
}


async def measure(driver: Driver, record: Record) -> dict[str, int]:
    """Return the volume's usage from NodeGetVolumeStats, or {} if the call fails."""
    request = {"volume_id": record.handle, "volume_path": str(record.target)}
    try:
        response = await call(driver.socket, "NodeGetVolumeStats", request, CALL_SECONDS)
    except DriverError as error:
        log.warning("could not measure a volume", extra={"volume": record.name, "error": error})
        return {}
    return {
        field: int(usage.get(key, 0))
        for usage in response.get("usage", ())
        for key, field in _FIELDS.get(usage.get("unit"), {}).items()
    }
