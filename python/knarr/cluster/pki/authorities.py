"""Builds CA certificates, including the Raft and front proxy CAs, which derive from the cluster CA's key."""

import datetime
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.x509.oid import NameOID

from knarr.cluster.config import write_private
from knarr.cluster.pki import raft_ca
from knarr.cluster.pki.repair_hints import repair_hint
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.certificates import CLOCK_SKEW, parse_certificate, pem_of

AUTHORITY_DAYS = 3650
P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


@dataclass(frozen=True, slots=True)
class DerivedAuthority:
    """A CA whose key is derived from the key of the cluster's CA. Both CAs have the same validity period.

    Each master signs its own copy of the certificate. The copies have the same name and key, so they verify the same
    certificates.
    """

    file: str
    name: str
    label: bytes

    def certificate(self, authority: x509.Certificate, authority_key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
        key = derived_key(authority_key, self.label)
        return self_signed_authority(self.name, key, authority.not_valid_before_utc, authority.not_valid_after_utc)

    def ensure(
        self,
        folder: Path,
        authority: x509.Certificate,
        authority_key: ec.EllipticCurvePrivateKey,
        also_trusted: Sequence[str] = (),
    ) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
        """Write the file, and return the CA and its key. also_trusted: the CAs (PEM) of a rotation."""
        path, present = folder / f"{self.file}.crt", []
        with suppress(FileNotFoundError, ValueError):  # A missing or damaged CA is created again.
            present = x509.load_pem_x509_certificates(path.read_bytes())
        desired: list[x509.Certificate] = []
        for each in (self.certificate(authority, authority_key), *map(parse_certificate, also_trusted)):
            if not any(_is_same_authority(each, other) for other in desired):
                # Keep the existing copy, because the store closes its connections when a CA disappears.
                desired.append(next((other for other in present if _is_same_authority(each, other)), each))
        if desired != present:
            write_private(path, "".join(map(pem_of, desired)).encode())
        return desired[0], derived_key(authority_key, self.label)


def _is_same_authority(one: x509.Certificate, other: x509.Certificate) -> bool:
    return covers_key_and_validity(one, other) and covers_key_and_validity(other, one)


def covers_key_and_validity(one: x509.Certificate, other: x509.Certificate) -> bool:
    """Whether `one` has the same key as `other`, and is valid whenever `other` is valid."""
    begins, ends = one.not_valid_before_utc, one.not_valid_after_utc
    includes_period = begins <= other.not_valid_before_utc and other.not_valid_after_utc <= ends
    return includes_period and one.public_key() == other.public_key()


def extend_validity(authority: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
    """Reissue a CA with the same name and key so that it is valid now. Certificates that it signed stay valid."""
    now = datetime.datetime.now(datetime.UTC)
    if authority.not_valid_before_utc <= now < authority.not_valid_after_utc:
        return authority
    name = str(authority.subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value)
    not_before = min(authority.not_valid_before_utc, now - CLOCK_SKEW)
    not_after = max(authority.not_valid_after_utc, now + datetime.timedelta(days=AUTHORITY_DAYS))
    return self_signed_authority(name, key, not_before, not_after)


# Never change these names and labels, because masters of all versions must derive the same CAs.
RAFT = DerivedAuthority(raft_ca.AUTHORITY, "knarr-raft", b"knarr raft ca 1")
FRONT_PROXY = DerivedAuthority("front-proxy-ca", "front-proxy-ca", b"knarr front proxy ca 1")


def derived_bytes(authority_key: ec.EllipticCurvePrivateKey, label: bytes, length: int) -> bytes:
    """HKDF-SHA256 of the cluster CA's private key."""
    secret = authority_key.private_numbers().private_value.to_bytes((authority_key.key_size + 7) // 8)
    return HKDF(hashes.SHA256(), length=length, salt=None, info=label).derive(secret)


def derived_key(authority_key: ec.EllipticCurvePrivateKey, label: bytes) -> ec.EllipticCurvePrivateKey:
    """Derive a P-256 key. It takes 128 more bits than the key has, to avoid modulo bias."""
    derived = derived_bytes(authority_key, label, 48)
    return ec.derive_private_key(int.from_bytes(derived) % (P256_ORDER - 1) + 1, ec.SECP256R1())


def self_signed_authority(
    common_name: str, key: ec.EllipticCurvePrivateKey, not_before: datetime.datetime, not_after: datetime.datetime
) -> x509.Certificate:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    return signed_authority(common_name, key, not_before, not_after, name, key)


def signed_authority(
    common_name: str,
    key: ec.EllipticCurvePrivateKey,
    not_before: datetime.datetime,
    not_after: datetime.datetime,
    issuer: x509.Name,
    issuer_key: ec.EllipticCurvePrivateKey,
) -> x509.Certificate:
    """Build a CA certificate that `issuer` signs."""
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=True,
        crl_sign=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)]))
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), critical=False)
        .sign(issuer_key, hashes.SHA256())
    )


def read_certificate(path: Path) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificate(_read_file(path))
    except ValueError:
        raise Refusal(f"{path} is damaged: it contains no certificate", repair_hint(path)) from None


def read_key(path: Path) -> ec.EllipticCurvePrivateKey:
    try:
        key = serialization.load_pem_private_key(_read_file(path), None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise Refusal(f"{path} is damaged: it contains no ECDSA key", repair_hint(path))
    return key


def _read_file(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        raise Refusal(f"{path} is missing", repair_hint(path)) from None
