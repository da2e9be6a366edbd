"""Notices a master that has the key of the Secrets only in its memory, for `knarr status` and `knarr down`."""

from knarr.cluster.api import masters
from knarr.cluster.config import Config
from knarr.cluster.pki.key_file import key_file
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision.processes import role_process
from knarr.files import encryption_file
from knarr.kits.system.presence import exists


def last_copy_in_memory(config: Config) -> Refusal | None:
    """The problem to report if a sole master is running while its key file is gone. That master could not restart."""
    file = key_file(config)
    expected = config.paths.pki / encryption_file.EXPECTED
    if not config.master or exists(file.path) or not exists(expected) or len(masters.known_addresses(config)) > 1:
        return None
    if role_process(config, "server") is None:
        return None
    return Refusal(
        f"{file.path} is missing, and the running master may have the only copy of the Secrets' key",
        f"do not stop it. Put the file back, or delete {expected}: the master then writes its key to the file again",
    )
