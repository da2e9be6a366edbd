"""The values of the settings on which hosts must agree, for `conventions/shared_settings.py`."""

from typing import Any, Final

from knarr.cluster.settings.dual_stack import SEED_FIELDS
from knarr.cluster.settings.host_config import HOST, SHARED, Config
from knarr.kits.system.paths import short_id

_USED_BY_MASTERS_ONLY: Final = ("node_cidr_mask_size", "service_node_port_range")
_ADDRESS_OF_RECEIVER: Final = ("endpoint", "endpoints")


def published_values(config: Config) -> dict[str, str]:
    """The values by setting. Anyone who may read Nodes sees them, so a log receiver is replaced by its fingerprint."""
    values = {}
    for setting in HOST:
        field = setting.field
        if field not in SHARED or field in SEED_FIELDS or (field in _USED_BY_MASTERS_ONLY and not config.master):
            continue
        value: Any = config.node_prefix if field == "node_cidr_mask_size" else getattr(config, field)
        if value and setting.type in _ADDRESS_OF_RECEIVER:
            urls = [value] if isinstance(value, str) else value
            # Strip the options and logins before hashing. They may differ from host to host, and a hash of a password
            # would let anyone who sees the hash guess the password.
            value = "fingerprint " + short_id(*sorted(each.partition(",")[0].rpartition("@")[2] for each in urls))
        values[setting.key] = str(value or "none")
    return values
