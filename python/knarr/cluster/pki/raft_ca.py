"""Which certificates a master uses and accepts on the Raft port (docs/maintainers/decisions/0023-raft-ca.md).

Masters authenticate each other with certificates of the Raft CA. Masters of feature level 4 know only the cluster's
CA, so until all masters are upgraded, each also keeps a legacy certificate that the cluster's CA has signed. The store
trusts the cluster's CA only while the legacy certificate's file exists.
"""

from pathlib import Path

from knarr.cluster.config import Config, write_private
from knarr.kits.system.presence import exists

AUTHORITY = "raft-ca"
CERTIFICATE = "raft"
LEGACY_CERTIFICATE = "member"
REQUIRED = "raft-ca.required"  # an empty file in pki: this master needs no legacy certificate any more


def tls_files(config: Config) -> tuple[str, ...]:
    """The CA, certificate and key for the Raft port."""
    return _files(config.paths.pki, AUTHORITY, CERTIFICATE)


def legacy_files(config: Config) -> tuple[str, ...] | None:
    """The files for peers that do not know the Raft CA; None once the migration is finished."""
    return _files(config.paths.pki, "ca", LEGACY_CERTIFICATE) if is_migrating(config) else None


def _files(pki: Path, authority: str, certificate: str) -> tuple[str, ...]:
    return tuple(str(pki / name) for name in (f"{authority}.crt", f"{certificate}.crt", f"{certificate}.key"))


def is_migrating(config: Config) -> bool:
    """Whether another master may still need the legacy certificate. Masters on etcd have no Raft port."""
    return not config.store and not exists(config.paths.pki / REQUIRED)


def require_raft_ca(config: Config) -> None:
    """Accept only the Raft CA from now on. Raises OSError."""
    write_private(config.paths.pki / REQUIRED, b"")  # Write the mark first, so the next start can finish after a crash.
    remove_legacy_certificate(config)


def remove_legacy_certificate(config: Config) -> None:
    for suffix in ("crt", "key"):
        (config.paths.pki / f"{LEGACY_CERTIFICATE}.{suffix}").unlink(missing_ok=True)
