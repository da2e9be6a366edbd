"""The setting `store-quota`, its default, and what `knarr status` says about the quota."""

from typing import TYPE_CHECKING, Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import Config
lazy from knarr.kits.system.memory_limit import memory_limit
lazy from knarr.kits.text.quantity import quantity, whole_value

if TYPE_CHECKING:
    from knarr.cluster.api.documents import Members, Quota

MIB: Final = 1 << 20
DEFAULT_BYTES_MIN: Final = 64 * MIB
DEFAULT_BYTES_MAX: Final = 8192 * MIB
BASE_MEMORY_BYTES: Final = 512 * MIB
"""The memory that a master's processes and caches need, not counting the store."""
MEMORY_PER_BYTE: Final = 4
"""Memory per byte of quota: reserve, Events and history add a quarter each, and verifying a backup loads a copy."""
NEARLY_FULL: Final = 0.8  # as in the alert KnarrStoreNearQuota
ETCD_DEFAULT_BYTES: Final = 2048 * MIB
"""The default of etcd's own quota, which also counts the reserve, Events, earlier revisions and free pages.

knarr does not read the real value.
"""


def quota_bytes(config: Config) -> int:
    """The quota that this master allows. Call this in the server process, because the default depends on the
    memory limit of the calling process."""
    return whole_value(quantity(config.store_quota)) if config.store_quota else default_bytes(memory_limit())


def default_bytes(memory_bytes: int) -> int:
    """The default quota for a host's memory, rounded down to whole MiB."""
    share = (memory_bytes - BASE_MEMORY_BYTES) // MEMORY_PER_BYTE // MIB * MIB
    return min(max(share, DEFAULT_BYTES_MIN), DEFAULT_BYTES_MAX)


def lines(cluster: Members, is_on_etcd: bool = False) -> list[str]:
    """The status lines for a response to GET /knarr/v1/members."""
    if not (quota := cluster.get("quota")):
        return []
    share = quota["used_bytes"] / quota["quota_bytes"]
    state = " (FULL)" if share >= 1 else " (NEARLY FULL)" if share > NEARLY_FULL else ""
    events = f"Events {quota['event_bytes'] // MIB} of {quota['event_bytes_max'] // MIB} MiB"
    found = [f"quota       {_format_usage(quota)}{state}, {_describe_origin(quota)}; {events}"]
    if is_on_etcd and 2 * quota["quota_bytes"] > ETCD_DEFAULT_BYTES:
        flag = f"its --quota-backend-bytes ({ETCD_DEFAULT_BYTES // MIB} MiB by default)"
        found.append(f"{'':12}etcd fills up first, unless {flag} is well above this quota")
    return found


def problem(cluster: Members) -> Refusal | None:
    """The error that `knarr status` shows if the store is full; otherwise None."""
    quota = cluster.get("quota")
    if not quota or quota["used_bytes"] < quota["quota_bytes"]:
        return None
    name = quota["master"]
    more = f"raise --store-quota on {name}" if quota["is_set"] else f"give {name} more memory"
    return Refusal(
        f"the store is full and accepts no new objects: {_format_usage(quota)}, {_describe_origin(quota)}",
        f"{more} and restart it, or stop the client that fills the store and delete its objects"
        " (docs/reference/limits.md)",
    )


def _format_usage(quota: Quota) -> str:
    return f"{quota['used_bytes'] // MIB} of {quota['quota_bytes'] // MIB} MiB"


def _describe_origin(quota: Quota) -> str:
    return f"set on {quota['master']}" if quota["is_set"] else f"by the memory of {quota['master']}"
