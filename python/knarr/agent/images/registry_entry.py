"""What a node knows about one registry, whichever format its registries.yaml has."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

lazy from cryptography import x509
lazy from cryptography.exceptions import UnsupportedAlgorithm
lazy from cryptography.hazmat.primitives.serialization import load_pem_private_key

from knarr.kits.system.bounded_read import read_file

from .rewrites import Rewrite

FILE_FIELDS = ("ca", "key", "cert")
OTHERS = "*"
"""The name of the entry for all registries without their own. That entry never has a login."""


@dataclass(frozen=True)
class Registry:
    """A registry's entry in the file."""

    ca: str = ""  # a path
    username: str = ""
    password: str = ""
    mirrors: tuple[str, ...] = ()  # URLs
    cert: str = ""  # a path
    key: str = ""  # a path
    insecure_skip_verify: bool = False
    identity_token: str = ""
    rewrites: tuple[Rewrite, ...] = ()  # rules for renaming a repository in requests to the registry's mirrors
    is_k3s: bool = False  # With k3s' format, a mirror's path replaces /v2.

    @property
    def files(self) -> dict[str, Path]:
        """The files that the entry names, by field."""
        return {field: Path(path) for field in FILE_FIELDS if (path := getattr(self, field))}

    @property
    def login(self) -> dict[str, str] | None:
        if self.username:
            return {"username": self.username, "password": self.password}
        return {"identity_token": self.identity_token} if self.identity_token else None


def entry_of(name: str, known: Mapping[str, Registry]) -> Registry:
    return known.get(name) or known.get(OTHERS) or Registry()


def path_error(field: str, path: str, may_be_relative: bool = False) -> str:
    if not may_be_relative and not os.path.isabs(path):
        return f"{field}: write the absolute path of a file"  # Omit the value: it may be a pasted private key.
    return "" if os.path.isfile(path) else f"{field}: there is no file {path}"


def client_certificate_error(cert: str, key: str, suffix: str = "") -> str:
    """Why a client certificate and its key cannot be used.

    suffix: what follows `cert` and `key` in the names of the fields.
    """
    if not cert or not key:
        return (
            f"cert{suffix} and key{suffix} must be given together; they may name the same file" if cert or key else ""
        )
    try:
        public_key = x509.load_pem_x509_certificate(read_file(cert)).public_key()
    except ValueError, UnsupportedAlgorithm:
        return f"cert{suffix}: {cert} has no certificate in PEM format"
    try:
        private_key = load_pem_private_key(read_file(key), None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        return f"key{suffix}: {key} has no private key in PEM format without a passphrase"
    return "" if private_key.public_key() == public_key else f"key{suffix}: {key} does not belong to {cert}"
