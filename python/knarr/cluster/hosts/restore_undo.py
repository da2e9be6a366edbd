"""Brings back a cluster's settings when a restore is undone.

A restore saves the old store and settings in `replaced`. Once the store has been moved back, this module brings back
the settings too.
"""

import dataclasses
from pathlib import Path
from typing import Any, Final

from knarr.cluster import identity
from knarr.cluster.api import group_record
from knarr.cluster.backup import backup_state
from knarr.cluster.config import DEFAULTS, Config, saved_settings
from knarr.cluster.hosts import restored_copy
from knarr.cluster.paths import Paths
from knarr.cluster.settings import store_settings, synced
from knarr.cluster.settings.host_config import FOLLOWED, SECURITY, SHARED
from knarr.cluster.waiting import Say
from knarr.kits.system.presence import exists, glob, is_dir

RESTORED_FIELDS: Final = (
    *SHARED,
    *FOLLOWED,
    *(each.field for each in SECURITY),
    *store_settings.ETCD_FIELDS,
    *("security_files", "previous_service_cidr"),
    *("volume_backup_schedule_cron", "file_fields", "overridden"),  # A restore as a copy changes these.
    *restored_copy.FILE_FIELDS,
    "manifests_dir",
)


def find_origin_of_store(config: Config) -> Path | None:
    """The directory in `replaced` from which the store was moved back, if it was. Raises Refusal."""
    paths = config.paths
    label, record = group_record.read_label(paths.store), group_record.read_file(paths.group)
    is_etcd = exists(paths.external) and not config.store
    if not is_etcd and (label is None or record is None or label.id == record.group.id):
        return None
    for kept in sorted(filter(is_dir, glob(paths.replaced, "*")), reverse=True):
        earlier = group_record.read_file(Paths(kept).group)
        is_match = is_etcd or (earlier is not None and earlier.group == label)
        if is_match and (saved := saved_settings(str(kept))) and bool(saved.get("store")) == is_etcd:
            return kept
    return None


def bring_back_settings(config: Config, kept: Path, say: Say) -> Config:
    """Save and return the settings that belong to the store. This can be repeated. Raises Refusal, OSError."""
    saved = DEFAULTS | saved_settings(str(kept))
    values: dict[str, Any] = {name: saved[name] for name in RESTORED_FIELDS}
    values |= {name: tuple(value) for name, value in values.items() if isinstance(value, list)}
    values["cluster_id"] = saved["cluster_id"] or identity.id_of_authority((config.paths.pki / "ca.crt").read_bytes())
    # Mark the old values as just changed, so that they replace the snapshot's values, which nodes may have adopted.
    earlier = synced.mark_changed(dataclasses.replace(config, **values), FOLLOWED)
    if earlier.cluster_id != config.cluster_id:
        backup_state.move(kept, config.paths.data_dir)
    earlier.save()
    if flags := earlier.differing_flags(config):
        say(f"these settings are again as before the restore: {', '.join(flags)}")
    return earlier


def former_masters(kept: Path) -> list[str]:
    """The addresses of the masters that this host knew before the restore."""
    record = group_record.read_file(Paths(kept).group)
    return [*record.masters.values(), *record.former] if record else []
