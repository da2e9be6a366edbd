"""This host's key file for encrypted Secrets. The file is checked before a start."""

from collections.abc import Iterator
from contextlib import contextmanager

from knarr.cluster.api import masters
from knarr.cluster.config import Config
from knarr.cluster.refusal import JOIN_AS_MASTER, Refusal
from knarr.files import encryption_file
from knarr.files.encryption_file import KeyFile
from knarr.files.kube_file import KubeFileError
from knarr.kits.system.presence import is_dir


def key_file(config: Config) -> KeyFile:
    return KeyFile(config.paths.pki, config.encryption_provider_config)


@contextmanager
def translate_key_file_errors(hint: str = encryption_file.HINT) -> Iterator[None]:
    try:
        yield
    except KubeFileError as cause:
        raise Refusal(str(cause), hint) from None


def check_key_file(config: Config) -> None:
    """Report a missing, malformed or wrong key file before anything is changed. Raises Refusal."""
    if not config.master:
        if config.encryption_provider_config is not None:
            raise Refusal("--encryption-provider-config is for masters", "leave it out")
        return
    file = key_file(config)
    can_join = file.path.parent == config.paths.pki and len(masters.known_addresses(config)) > 1
    with translate_key_file_errors(
        f"copy it from another master, or {JOIN_AS_MASTER}" if can_join else encryption_file.HINT
    ):
        file.load()
    check_key_directory(config)


def key_file_problem(config: Config) -> Refusal | None:
    try:
        check_key_file(config)
    except Refusal as refusal:
        return refusal
    return None


def check_key_directory(config: Config) -> None:
    """Raises Refusal if the key file's directory is missing.

    The directory is not created, because it may belong to a disk that is not mounted.
    """
    directory = key_file(config).path.parent
    if directory != config.paths.pki and not is_dir(directory):
        raise Refusal(f"--encryption-provider-config: {directory} is not a directory", "create or mount it")
