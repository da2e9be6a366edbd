"""What each built-in signer accepts, and the certificate that it issues.

Source: kubernetes `pkg/apis/certificates/helpers.go`, `pkg/controller/certificates/{signer,authority}`.
"""

import base64
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from knarr.client.protocol import Object
from knarr.controllers.access._certificates import CLIENT, KUBELET_SERVING
from knarr.kits.crypto.certificates import CLOCK_SKEW, LEAF_DAYS, PEM, find_ca_for_key, load_single_request

_RESERVED_GROUPS: Final = "knarr:"  # outside the API, groups with this prefix identify masters
_JOINING_MASTERS: Final = "system:bootstrappers:knarr:masters"  # whoever joins with this group gets the CA's key
_SIGNATURE, _ENCIPHERMENT = "digital signature", "key encipherment"
_CLIENT_AUTH, _SERVER_AUTH = "client auth", "server auth"
_LIFETIME_MIN, _LIFETIME_MAX = timedelta(minutes=10), timedelta(days=LEAF_DAYS)
# A certificate is backdated by CLOCK_SKEW. That time counts toward its lifetime, unless the lifetime is below this.
_SHORT_LIFETIME: Final = timedelta(hours=8)
_NAME_KINDS: Final[dict[type, str]] = {
    x509.DNSName: "DNS",
    x509.RFC822Name: "Email",
    x509.IPAddress: "IP",
    x509.UniformResourceIdentifier: "URI",
}
_SUBJECT_ATTRIBUTES: Final = (
    NameOID.COUNTRY_NAME,
    NameOID.STATE_OR_PROVINCE_NAME,
    NameOID.LOCALITY_NAME,
    NameOID.STREET_ADDRESS,
    NameOID.POSTAL_CODE,
    NameOID.ORGANIZATION_NAME,
    NameOID.ORGANIZATIONAL_UNIT_NAME,
    NameOID.COMMON_NAME,
    NameOID.SERIAL_NUMBER,
)
_PARSE_ERRORS: Final = (
    ValueError,
    UnsupportedAlgorithm,
    x509.DuplicateExtension,
    x509.InvalidVersion,
    x509.UnsupportedGeneralNameType,
)


class SigningRejected(Exception):
    """The signer will never sign this request. The message is for its Failed condition."""


def issue_certificate(spec: Object, authority_pem: str, key_pem: str, now: datetime) -> bytes:
    """The certificate (PEM) for a CertificateSigningRequest.

    Raises SigningRejected, or ValueError if the CA is unusable.
    """
    (subject, names, public_key), usages = _parse_request(spec), spec["usages"]
    key = load_pem_private_key(key_pem.encode(), None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("the CA's key is not an ECDSA key")
    authority = find_ca_for_key(authority_pem, key)
    if authority.not_valid_after_utc <= now:
        raise ValueError(f"the CA expired at {authority.not_valid_after_utc}")
    purpose = ExtendedKeyUsageOID.CLIENT_AUTH if _CLIENT_AUTH in usages else ExtendedKeyUsageOID.SERVER_AUTH
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(authority.subject)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(min(now + _lifetime(spec.get("expirationSeconds")), authority.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([purpose]), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), critical=False)
    )
    if _SIGNATURE in usages or _ENCIPHERMENT in usages:  # OpenSSL rejects an empty keyUsage
        builder = builder.add_extension(_key_usage(usages), critical=True)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=len(subject) == 0)
    return builder.sign(key, hashes.SHA256()).public_bytes(PEM)


def common_name(spec: Object) -> str:
    """The user name in a request. Raises SigningRejected if its signer would not sign it."""
    return "".join(_attribute_values(_parse_request(spec)[0], NameOID.COMMON_NAME))


def _parse_request(spec: Object) -> tuple[x509.Name, list[x509.GeneralName], CertificatePublicKeyTypes]:
    try:
        request = load_single_request(base64.b64decode(spec["request"]))
        subject, names, public_key = _filtered_subject(request), _alternative_names(request), request.public_key()
        if not request.is_signature_valid:
            raise SigningRejected("unable to verify certificate request signature")
    except _PARSE_ERRORS as error:
        raise SigningRejected(f"unable to parse certificate request: {error}") from None
    if spec["signerName"] == CLIENT:
        _validate_client(subject, spec["usages"])
    else:
        _validate_kubelet(subject, names, spec["usages"], serving=spec["signerName"] == KUBELET_SERVING)
    return subject, names, public_key


def _filtered_subject(request: x509.CertificateSigningRequest) -> x509.Name:
    """The subject, reduced to the attributes that Go parses. The approver saw only these attributes in kubectl."""
    find = request.subject.get_attributes_for_oid
    if len(find(NameOID.COMMON_NAME)) > 1:  # parsers disagree about which common name is the user
        raise SigningRejected("subject has more than one common name")
    return x509.Name([attribute for oid in _SUBJECT_ATTRIBUTES for attribute in find(oid)])


def _alternative_names(request: x509.CertificateSigningRequest) -> list[x509.GeneralName]:
    try:
        names = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return [name for name in names if type(name) in _NAME_KINDS]


def _attribute_values(subject: x509.Name, oid: x509.ObjectIdentifier) -> list[str]:
    return [str(attribute.value) for attribute in subject.get_attributes_for_oid(oid)]


def _validate_client(subject: x509.Name, usages: Sequence[str]) -> None:
    for usage in usages:
        if usage not in (_CLIENT_AUTH, _SIGNATURE, _ENCIPHERMENT):
            raise SigningRejected(f"invalid usage for client certificate: {usage}")
    if _CLIENT_AUTH not in usages:
        raise SigningRejected(f"missing required usage for client certificate: {_CLIENT_AUTH}")
    for group in _attribute_values(subject, NameOID.ORGANIZATION_NAME):
        if group in ("system:masters", _JOINING_MASTERS) or group.startswith(_RESERVED_GROUPS):
            raise SigningRejected(f"subject organization {group} is reserved for the cluster's masters")


def _validate_kubelet(
    subject: x509.Name, names: Sequence[x509.GeneralName], usages: Sequence[str], serving: bool
) -> None:
    if _attribute_values(subject, NameOID.ORGANIZATION_NAME) != ["system:nodes"]:
        raise SigningRejected("subject organization is not system:nodes")
    kinds, allowed = {_NAME_KINDS[type(name)] for name in names}, {"DNS", "IP"} if serving else set()
    if serving and not kinds & allowed:
        raise SigningRejected("DNS or IP subjectAltName is required")
    if forbidden := kinds - allowed:
        raise SigningRejected(f"{min(forbidden)} subjectAltNames are not allowed")
    if not any(name.startswith("system:node:") for name in _attribute_values(subject, NameOID.COMMON_NAME)):
        raise SigningRejected("subject common name does not begin with system:node:")
    expected = {_SERVER_AUTH if serving else _CLIENT_AUTH, _SIGNATURE, _ENCIPHERMENT}
    if {*usages, _ENCIPHERMENT} != expected:
        raise SigningRejected(f"usages did not match [{' '.join(sorted(expected))}]")


def _lifetime(seconds: int | None) -> timedelta:
    """The time from now until the certificate expires."""
    lifetime = _LIFETIME_MAX if seconds is None else max(_LIFETIME_MIN, min(timedelta(seconds=seconds), _LIFETIME_MAX))
    return lifetime if lifetime < _SHORT_LIFETIME else lifetime - CLOCK_SKEW


def _key_usage(usages: Sequence[str]) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=_SIGNATURE in usages,
        key_encipherment=_ENCIPHERMENT in usages,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )


def certificate_expiry(certificate: str) -> datetime | None:
    """When the first certificate of a request's status expires; None if it cannot be read."""
    try:
        return x509.load_pem_x509_certificate(base64.b64decode(certificate)).not_valid_after_utc
    except _PARSE_ERRORS:
        return None
