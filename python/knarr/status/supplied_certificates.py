"""The certificates that the user supplies through this host's settings. knarr cannot renew them."""

import base64
import json
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509

from knarr.cluster.config import Config
from knarr.cluster.settings import log_config
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import exists, is_file
from knarr.settings.setting import flag_of
lazy from knarr.agent import AgentError
lazy from knarr.agent.images import registries

NO_RESTART: Final = "replace that file, on every host that has it; that needs no restart"
RESTART: Final = "replace it there, on every master, and restart them one by one"


class Supplied(NamedTuple):
    subject: str
    certificate: x509.Certificate
    hint: str


class _Source(NamedTuple):
    place: str
    certificates: list[x509.Certificate]
    is_ca: bool
    hint: str = NO_RESTART


def supplied_certificates(config: Config) -> Iterator[Supplied]:
    """For each supplied file, the certificate that determines when the file expires.

    A chain expires with its earliest certificate. A bundle of CAs expires with its latest, because it often keeps
    expired CAs beside their successors.
    """
    for source in (*_files(config), *_registry_files(config), *_security_files(config)):
        if source.certificates:
            decisive = (max if source.is_ca else min)(source.certificates, key=lambda each: each.not_valid_after_utc)
            yield Supplied(f"the {'CA' if source.is_ca else 'certificate'} in {source.place}", decisive, source.hint)


def parse_certificates(pem: bytes) -> list[x509.Certificate]:
    """The certificates in a PEM text; empty if the text is damaged."""
    with suppress(ValueError, x509.InvalidVersion), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The library complains about some of the CAs that distributions ship.
        found = x509.load_pem_x509_certificates(pem)
        return [each for each in found if each.not_valid_before_utc < each.not_valid_after_utc]
    return []


def read_certificates(path: Path) -> list[x509.Certificate]:
    """The certificates in a file; empty if the file is missing, unreadable or damaged."""
    with suppress(OSError):
        if is_file(path):
            return parse_certificates(read_file(path))
    return []


def _file(path: str | None, setting: str, is_ca: bool) -> _Source:
    return _Source(f"{path} ({setting})", read_certificates(Path(path)) if path else [], is_ca)


def _files(config: Config) -> Iterator[_Source]:
    if config.store:
        yield _file(config.store_ca, "--store-ca", is_ca=True)
        yield _file(config.store_cert, "--store-cert", is_ca=False)
    yield _file(config.snapshot_s3_ca, "--snapshot-s3-ca", is_ca=True)
    for endpoint in filter(None, (log_config.store_endpoint(config), *log_config.forward_endpoints(config))):
        yield _file(endpoint.ca_file, f"for {endpoint.url}", is_ca=True)
        yield _file(endpoint.cert_file, f"for {endpoint.url}", is_ca=False)


def _registry_files(config: Config) -> Iterator[_Source]:
    if not exists(path := config.paths.data_dir / "registries.yaml"):
        return
    with suppress(AgentError):  # The agent reports the error as a failing task.
        for name, registry in registries.read(path).items():
            yield _file(registry.ca, f"for {name}", is_ca=True)
            yield _file(registry.cert, f"for {name}", is_ca=False)


def _security_files(config: Config) -> Iterator[_Source]:
    """The certificates of the security settings, as the server has loaded them.

    The server reads the files only when it starts.
    """
    for (field, path), content in config.file_contents().items():
        found = [(content.encode(), True)] if field == "oidc_ca_file" else _embedded(json.loads(content))
        for pem, is_ca in found:
            yield _Source(f"{path} ({flag_of(field)})", parse_certificates(pem), is_ca, RESTART)


def _embedded(document: object) -> Iterator[tuple[bytes, bool]]:
    """The certificates in an AuthenticationConfiguration or a kubeconfig, and whether they are CAs."""
    if isinstance(document, list):
        for item in document:
            yield from _embedded(item)
    elif isinstance(document, dict):
        for key, value in document.items():
            if key == "certificateAuthority" and isinstance(value, str):
                yield value.encode(), True
            elif key in ("certificate-authority-data", "client-certificate-data") and isinstance(value, str):
                yield base64.b64decode(value), key == "certificate-authority-data"
            else:
                yield from _embedded(value)
