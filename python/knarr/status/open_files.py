"""Keeps `knarr down` from ending a pod if the pod's open files are the last copy of a deleted volume's data."""

from pathlib import Path
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.resources import NODES
from knarr.cluster.api.admin_client import call
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision.processes import role_process
from knarr.kits.text.wording import format_names
from knarr.volumes.conventions.directories import directory_reports
lazy from knarr.volumes.disk.local_volumes import LocalVolumes

_SECONDS_MAX: Final = 1.0  # the timeout for each master


def require_no_last_copies(config: Config) -> None:
    """Raises Refusal if a pod's open files may be the last copy of a deleted volume's data.

    A host must be able to stop without the API. Its own disks then show whether a volume's directory is gone.
    """
    if not config.real or role_process(config, "agent") is None:
        return
    try:
        node = call(config, "GET", NODES.path("", config.node_name), seconds=_SECONDS_MAX)
    except ApiError, Refusal:
        _require_directories(config)
        return
    if pods := sorted({each.pod for each in directory_reports(node).values() if each.pod}):
        raise Refusal(
            f"the directory of a volume is gone, and pod {format_names(pods)} may hold the only copy of it",
            "save what the pod can still export; `knarr why -A` says how to go on. To stop anyway, add --yes",
        )


def _require_directories(config: Config) -> None:
    volumes = LocalVolumes(config.paths.data_dir, Path(config.volumes_dir) if config.volumes_dir else None)
    if gone := [name for name in volumes.names() if not volumes.copies(name)]:
        raise Refusal(
            f"the directory of the volume {format_names(gone)} is gone, and the API does not say whether a pod holds"
            " the only copy of it",
            "save what its pod can still export. To stop anyway, add --yes",
        )
