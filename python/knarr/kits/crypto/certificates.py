"""X.509 certificates with ECDSA P-256 keys: a CA, the certificates that it signs, and signing requests.

Importing this module loads OpenSSL (some 10 MB and 100 ms), so long-lived processes import it only when they need to
sign.
"""

import datetime
import hashlib
import ipaddress
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

LEAF_DAYS = 365
CLOCK_SKEW = datetime.timedelta(minutes=5)  # another machine's clock may be behind this one's
PEM = serialization.Encoding.PEM
_EMPTY_REQUEST = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))

PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
KEY_TYPES: dict[str, Callable[[], PrivateKey]] = {
    "RSA3072": lambda: rsa.generate_private_key(65537, 3072),
    "RSA4096": lambda: rsa.generate_private_key(65537, 4096),
    "ECDSAP256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ECDSAP384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "ECDSAP521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "ED25519": ed25519.Ed25519PrivateKey.generate,
}
"""The keys that a pod can ask for."""


@dataclass(frozen=True, slots=True)
class CertificateSpec:
    file: str
    common_name: str
    organization: str | None = None
    names: tuple[str, ...] = ()  # DNS names and addresses of a server; empty for a client
    both: bool = False  # Whether the certificate is valid for both server and client authentication.
    host: str = ""  # `NAME:TIME`: the host's name and join time, by which the certificate can be revoked.

    @property
    def usages(self) -> list[x509.ObjectIdentifier]:
        if self.both:
            return [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        return [ExtendedKeyUsageOID.SERVER_AUTH] if self.names else [ExtendedKeyUsageOID.CLIENT_AUTH]


def load_single_request(pem: bytes) -> x509.CertificateSigningRequest:
    """The request in a text with exactly one PEM block. Raises ValueError.

    Libraries differ in which blocks they skip. If several blocks were allowed, kubectl could show one request to the
    approver, while the signer signs a different request.
    """
    if not re.search(rb"(?:\A|\n)-----BEGIN CERTIFICATE REQUEST-----", pem):
        raise ValueError("PEM block type must be CERTIFICATE REQUEST")
    if pem.count(b"-----BEGIN") > 1:
        raise ValueError("must contain exactly one PEM block")
    try:
        return x509.load_pem_x509_csr(pem)
    except ValueError, x509.InvalidVersion:
        raise ValueError("x509: malformed certificate request") from None


def make_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def sign(
    leaf: CertificateSpec,
    public_key: ec.EllipticCurvePublicKey,
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
) -> x509.Certificate:
    """Issue a certificate for the public key, with the contents of `leaf`."""
    subject = [x509.NameAttribute(NameOID.COMMON_NAME, leaf.common_name)]
    if leaf.organization:
        subject.insert(0, x509.NameAttribute(NameOID.ORGANIZATION_NAME, leaf.organization))
    if leaf.host:
        subject.insert(0, x509.NameAttribute(NameOID.DN_QUALIFIER, leaf.host))
    now = datetime.datetime.now(datetime.UTC)
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name(subject))
        .issuer_name(authority.subject)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(now + datetime.timedelta(days=LEAF_DAYS))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage(leaf.usages), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key()), critical=False)
    )
    if leaf.names:
        builder = builder.add_extension(x509.SubjectAlternativeName(general_names(leaf.names)), critical=False)
    return builder.sign(authority_key, hashes.SHA256())


def create_signing_request(key: ec.EllipticCurvePrivateKey) -> str:
    """Create a signing request (PEM) for this key. It has no subject, because the signer chooses that."""
    return _empty_request(key).public_bytes(PEM).decode()


def make_key_and_request(key_type: str) -> tuple[bytes, bytes]:
    """Generate a key of one of the KEY_TYPES. Returns it as PEM, and its signing request as DER."""
    key = KEY_TYPES[key_type]()
    return pem_of_key(key), _empty_request(key).public_bytes(serialization.Encoding.DER)


def _empty_request(key: PrivateKey) -> x509.CertificateSigningRequest:
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    if isinstance(key, ec.EllipticCurvePrivateKey) and key.key_size > 256:  # the same hashes as in Go
        return _EMPTY_REQUEST.sign(key, hashes.SHA384() if key.key_size == 384 else hashes.SHA512())
    return _EMPTY_REQUEST.sign(key, digest)


def requested_key(text: str) -> ec.EllipticCurvePublicKey:
    """Return the public key of a signing request.

    Raises ValueError unless the key is an ECDSA key, and the request is signed with that key.
    """
    found = x509.load_pem_x509_csr(text.encode())
    key = found.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey) or not found.is_signature_valid:
        raise ValueError("not a request of an ECDSA key's owner")
    return key


def general_names(names: Iterable[str]) -> list[x509.GeneralName]:
    made: list[x509.GeneralName] = []
    for name in names:
        try:
            made.append(x509.IPAddress(ipaddress.ip_address(name)))
        except ValueError:
            made.append(x509.DNSName(name))
    return made


def parse_certificate(pem: str) -> x509.Certificate:
    """Parse a PEM certificate. Raises ValueError if it is invalid."""
    return x509.load_pem_x509_certificate(pem.encode())


def pem_of(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(PEM).decode()


def find_ca_for_key(bundle: str, key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
    """Find the CA certificate for this key in a PEM bundle. Raises ValueError."""
    for certificate in x509.load_pem_x509_certificates(bundle.encode()):
        if certificate.public_key() == key.public_key():
            return certificate
    raise ValueError("no certificate of the CA belongs to its key")


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature:
        return False
    return True


def host_of(certificate: x509.Certificate) -> str:
    """The host's `NAME:TIME` in a certificate, or "" if it has none."""
    return "".join(str(each.value) for each in certificate.subject.get_attributes_for_oid(NameOID.DN_QUALIFIER))


def pem_of_public_key(key: ec.EllipticCurvePrivateKey) -> str:
    return key.public_key().public_bytes(PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()


def key_hash(certificate: bytes) -> str:
    """`sha256:HEX` of a certificate's public key, like kubeadm's --discovery-token-ca-cert-hash. certificate: PEM.
    Raises ValueError for an invalid certificate."""
    key = x509.load_pem_x509_certificate(certificate).public_key()
    spki = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return f"sha256:{hashlib.sha256(spki).hexdigest()}"


def pem_of_key(key: PrivateKey, *, sec1: bool = False) -> bytes:
    """Encode a private key as PKCS #8 or, with `sec1`, as `EC PRIVATE KEY`."""
    form = serialization.PrivateFormat.TraditionalOpenSSL if sec1 else serialization.PrivateFormat.PKCS8
    return key.private_bytes(PEM, form, serialization.NoEncryption())
