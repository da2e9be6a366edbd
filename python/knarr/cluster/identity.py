"""A cluster's id, which distinguishes the cluster's backups from those of other clusters.

The id is a prefix of the hash of the first CA's key, so the hosts and snapshots of earlier releases have an id too.
Before that CA is replaced, the id is saved in `Config.cluster_id`, which reaches all hosts like a synced setting. So
the id survives a rotation, a recovery and a restore. Only a restored copy gets a new id.
"""

import dataclasses
import os
from typing import Final

from knarr.cluster.config import Config
from knarr.cluster.settings import synced
lazy from knarr.kits.crypto.pem import certificate_key_digest  # loads OpenSSL

DIGITS: Final = 10
COPY_PREFIX: Final = "copy-"
PATTERN: Final = rf"(?:{COPY_PREFIX})?[0-9a-f]{{{DIGITS}}}"


def cluster_id(config: Config) -> str:
    """The id of this host's cluster, on a master or a node, running or not; "" if the host has lost its CA."""
    if saved := synced.current_shared(config)["cluster_id"]:
        return str(saved)
    try:
        return id_of_authority((config.paths.pki / "ca.crt").read_bytes())
    except OSError:
        return ""


def id_of_authority(bundle: bytes) -> str:
    """The id of a cluster that has no saved id, from its `ca.crt`; "" if that is damaged."""
    try:
        return certificate_key_digest(bundle.decode())[:DIGITS]
    except ValueError:
        return ""


def save_id(config: Config) -> None:
    """Save the id, so that it no longer depends on the CA. This master's server syncs it to all hosts.

    Raises OSError.
    """
    if not synced.current_shared(config)["cluster_id"]:
        with_id = dataclasses.replace(config, cluster_id=cluster_id(config))
        synced.save_copy(synced.mark_changed(with_id, ["cluster_id"]))


def new_copy_id() -> str:
    return COPY_PREFIX + os.urandom(DIGITS // 2).hex()
