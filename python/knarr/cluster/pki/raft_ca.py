"""The masters' certificates for the Raft port (docs/maintainers/decisions/0023-raft-ca.md)."""

from knarr.cluster.config import Config

AUTHORITY = "raft-ca"
CERTIFICATE = "raft"


def tls_files(config: Config) -> tuple[str, ...]:
    """The CA, certificate and key for the Raft port."""
    names = (f"{AUTHORITY}.crt", f"{CERTIFICATE}.crt", f"{CERTIFICATE}.key")
    return tuple(str(config.paths.pki / name) for name in names)
