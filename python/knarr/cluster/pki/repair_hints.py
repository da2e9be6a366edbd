"""The hints for lost or rejected certificates and keys. None of them deletes data."""

from pathlib import Path

from knarr.cluster.api import masters
from knarr.cluster.config import load, saved_settings
from knarr.cluster.paths import Paths
from knarr.cluster.refusal import JOIN_AGAIN, JOIN_AS_MASTER
from knarr.kits.system.presence import exists

RENEW = "run `knarr certs renew`"
RESTORE = (
    "restore it from a copy. Every backup has the keys too: run `knarr down`, then `knarr snapshot restore FILE`,"
    " which also takes the cluster's objects back to that backup; volumes stay"
)
CLUSTER_KEYS = ("ca.crt", "ca.key", "sa.key")


def repair_hint(path: Path) -> str:
    """The hint for a missing or damaged file in `pki`."""
    paths = Paths(path.parent.parent)
    if not saved_settings(str(paths.data_dir)):
        was_node = exists(paths.kubeconfig("agent")) and not exists(paths.kubeconfig("controllers"))
        return JOIN_AGAIN if was_node else RESTORE
    config = load(str(paths.data_dir))
    if not config.master:
        return JOIN_AGAIN
    if path.name not in CLUSTER_KEYS:
        return RENEW
    if len(masters.known_addresses(config)) > 1:
        return f"restore it from another master, or {JOIN_AS_MASTER}"
    return RESTORE
