"""`knarr certs`: shows when this host's certificates expire, and renews them.

A master signs its own certificates. A node asks a master, and authenticates with its current certificate. A renewal
reuses the node's private keys, so each key always matches its certificate. Running processes load new files by
themselves.
"""

import datetime
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from knarr.cluster.api.admin_client import call, translate_api_errors
from knarr.cluster.config import Config, write_private
from knarr.cluster.pki import extension, host_certificates, keyring
from knarr.cluster.pki.authorities import read_certificate, read_key
from knarr.cluster.pki.credentials import NODE_FILES
from knarr.cluster.pki.host_certificates import is_renewal_due
from knarr.cluster.pki.prepare import lock_directory
from knarr.cluster.refusal import JOIN_AGAIN, Refusal
from knarr.kits.crypto.certificates import create_signing_request, is_issued_by
from knarr.kits.system.presence import glob
lazy from knarr.cluster.documents import RenewalReply, RenewalRequest


@dataclass(frozen=True, slots=True)
class Certificate:
    name: str
    expires: datetime.datetime

    @property
    def days(self) -> int:
        """The number of whole days left; negative if it has expired."""
        return (self.expires - datetime.datetime.now(datetime.UTC)).days


def list_certificates(config: Config) -> list[Certificate]:
    """All certificates, ordered by expiry. Raises Refusal for a damaged certificate."""
    paths = sorted(glob(config.paths.pki, "*.crt"))
    certificates = [Certificate(path.stem, read_certificate(path).not_valid_after_utc) for path in paths]
    return sorted(certificates, key=lambda each: each.expires)


def renew(config: Config, due: bool) -> list[str]:
    """Renew all certificates or, with `due`, only those that need it. Returns their names. Raises Refusal."""
    with lock_directory(config.paths.data_dir):
        # Do not repair ca.crt in a routine renewal: the owner may have just copied another CA file here, to join again.
        if not due:
            keyring.apply_local_state(config.paths.pki, config.master)
        before = {path: path.read_bytes() for path in glob(config.paths.pki, "*.crt")}
        if config.master:
            extension.extend_authority(config.paths.pki)
            host_certificates.ensure(config, anew=not due)
        elif not due or is_renewal_due(config):
            request_renewal(config)
            host_certificates.ensure(config)
    return sorted(path.stem for path in glob(config.paths.pki, "*.crt") if path.read_bytes() != before.get(path))


def has_current_issuer(config: Config) -> bool:
    """Whether a node's certificates were issued by the current signing CA. Raises Refusal."""
    authority = read_certificate(config.paths.pki / "ca.crt")
    return all(is_issued_by(read_certificate(config.paths.pki / f"{name}.crt"), authority) for name in NODE_FILES)


def request_renewal(config: Config) -> None:
    folder: Path = config.paths.pki
    requests = {name: create_signing_request(read_key(folder / f"{name}.key")) for name in NODE_FILES}
    if read_certificate(folder / "agent.crt").not_valid_after_utc < datetime.datetime.now(datetime.UTC):
        raise Refusal("this node's certificate has expired", f"set the clock if it is wrong; otherwise {JOIN_AGAIN}")
    request: RenewalRequest = {"address": config.node_ip, "requests": requests}
    with translate_api_errors("the cluster refuses"):
        reply = cast("RenewalReply", call(config, "POST", "/knarr/v1/certificates", request))
    for name in NODE_FILES:
        write_private(folder / f"{name}.crt", reply["certificates"][name].encode())
