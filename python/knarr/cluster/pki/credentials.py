"""Finds what is wrong with this host's certificates and keys. It reads only local files, and changes none."""

import datetime
from collections.abc import Callable
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from knarr.cluster.config import Config
from knarr.cluster.pki import keyring, rotation_state
from knarr.cluster.pki.authorities import read_certificate, read_key
from knarr.cluster.pki.repair_hints import RENEW, repair_hint
from knarr.cluster.refusal import JOIN_AGAIN, Refusal, os_error_refusal
from knarr.kits.crypto.certificates import find_ca_for_key, is_issued_by
from knarr.kits.crypto.pem import pem_blocks
from knarr.kits.system.presence import exists

NODE_FILES = ("agent", "kubelet", "proxy")
MASTER_FILES = ("apiserver", "admin", "controllers", "kubelet-client", "raft", "front-proxy-client", *NODE_FILES)


def certificate_problem(config: Config) -> Refusal | None:
    """Find a problem that starting knarr cannot repair.

    Checks a node's certificates and keys, or a master's CA and token key. It also checks their dates against the clock.
    """
    return _run_check(_check_master if config.master else _check_node, config)


def renewable_certificate_problem(config: Config) -> Refusal | None:
    """Find a problem that starting knarr or `knarr certs renew` would repair.

    Call this only if `certificate_problem` has found nothing.
    """
    return _run_check(_check_renewable if config.master else _check_ca_file, config)


def check_node_files(config: Config) -> None:
    """Raises Refusal if a node's files are unusable, whatever the clock says. Raises OSError."""
    pki = config.paths.pki
    trusted = x509.load_pem_x509_certificates(read_ca_bundle(pki).encode())
    for name in NODE_FILES:
        certificate = _read_key_pair(pki, name)
        if not any(is_issued_by(certificate, each) for each in trusted):
            raise Refusal(f"{pki / name}.crt is not from a CA in {pki / 'ca.crt'}", JOIN_AGAIN)


def signing_authority(pki: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """A master's CA and its key. Raises Refusal, OSError."""
    trusted, key = read_ca_bundle(pki), read_key(pki / "ca.key")
    try:
        return find_ca_for_key(trusted, key), key
    except ValueError:
        raise Refusal(f"{pki / 'ca.key'} is not the key of {pki / 'ca.crt'}", repair_hint(pki / "ca.key")) from None


def check_dates(path: Path, certificate: x509.Certificate, hint: str) -> None:
    """Raises Refusal if a certificate is not valid now. Either the certificate or the clock may be wrong."""
    now = datetime.datetime.now(datetime.UTC)
    if certificate.not_valid_before_utc > now:
        what = f"is not valid before {certificate.not_valid_before_utc:%Y-%m-%d %H:%M}, but"
    elif certificate.not_valid_after_utc <= now:
        what = f"expired on {certificate.not_valid_after_utc:%Y-%m-%d}, and"
    else:
        return
    message = f"the certificate {path} {what} this machine's clock says {now:%Y-%m-%d %H:%M} UTC"
    raise Refusal(message, f"set the clock if it is wrong; otherwise {hint}")


def _run_check(check: Callable[[Config], None], config: Config) -> Refusal | None:
    try:
        check(config)
    except Refusal as refusal:
        return refusal
    except OSError as cause:
        return os_error_refusal(cause, config.paths.pki)
    return None


def _check_node(config: Config) -> None:
    check_node_files(config)
    for path in (config.paths.pki / f"{name}.crt" for name in NODE_FILES):
        check_dates(path, read_certificate(path), JOIN_AGAIN)


def _check_master(config: Config) -> None:
    pki = config.paths.pki
    authority, _ = signing_authority(pki)
    read_key(pki / "sa.key")
    check_dates(pki / "ca.crt", authority, RENEW)


def _check_ca_file(config: Config) -> None:
    """Check ca.crt on a host that has a rotation state.

    On such a host the other checks read the CAs from that state, but running processes still read ca.crt.
    Only the signing CA must be in the file, because the file is written a moment after the state changes.
    """
    pki = config.paths.pki
    if rotation_state.read_local(pki) is None:
        return
    path = pki / "ca.crt"
    if not exists(path):
        raise Refusal(f"{path} is missing", RENEW)
    text = path.read_text(errors="replace")
    if not _is_whole_bundle(text):
        raise Refusal(f"{path} is damaged", RENEW)
    signing_ca = pem_blocks(read_ca_bundle(pki))[0]
    if signing_ca not in pem_blocks(text):
        hint = f"{RENEW}, unless you have restored a snapshot from before a rotation; then see docs/operating/keys.md"
        raise Refusal(f"{path} lacks the cluster's present CA", hint)


def _is_whole_bundle(text: str) -> bool:
    """Whether a bundle is complete.

    This counts the entries, because `cryptography` silently skips a truncated last entry. TLS libraries reject such a
    file.
    """
    try:
        return len(x509.load_pem_x509_certificates(text.encode())) == text.count("-----BEGIN")
    except ValueError:
        return False


def _check_renewable(config: Config) -> None:
    pki = config.paths.pki
    _check_ca_file(config)
    try:
        for name in MASTER_FILES:
            # A data directory of 0.2 gets the files of the Raft CA at its next start.
            if name != "raft" or exists(pki / "raft-ca.crt"):
                _read_key_pair(pki, name)
    except Refusal as refusal:
        raise Refusal(refusal.message, RENEW) from None
    for name in ("apiserver", "admin"):
        check_dates(pki / f"{name}.crt", read_certificate(pki / f"{name}.crt"), RENEW)
    path = config.paths.admin_kubeconfig
    if not exists(path) or not path.stat().st_size:
        raise Refusal(f"{path} is missing or empty", RENEW)


def read_ca_bundle(pki: Path) -> str:
    """The trusted CAs (PEM), from the rotation state if there is one, otherwise from ca.crt."""
    if (state := rotation_state.read_local(pki)) is not None:
        return keyring.trusted_ca_bundle(pki, state)
    read_certificate(pki / "ca.crt")
    text = (pki / "ca.crt").read_text(errors="replace")
    try:
        x509.load_pem_x509_certificates(text.encode())
    except ValueError:
        raise Refusal(f"{pki / 'ca.crt'} is damaged", repair_hint(pki / "ca.crt")) from None
    return text


def _read_key_pair(pki: Path, name: str) -> x509.Certificate:
    """Read a certificate, and check that its key matches. Raises Refusal."""
    path, key = pki / f"{name}.crt", pki / f"{name}.key"
    certificate = read_certificate(path)
    if certificate.public_key() != read_key(key).public_key():
        raise Refusal(f"{key} is not the key of {path}", repair_hint(key))
    return certificate
