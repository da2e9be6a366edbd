"""Certificates and signing requests for tests. With the default key, they are the same in every run."""

import base64
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed448 import Ed448PrivateKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_time

KEY, OTHER_KEY = (Ed25519PrivateKey.from_private_bytes(bytes([number]) * 32) for number in (1, 2))
LONG_AGO = datetime(2020, 1, 1, tzinfo=UTC)
SIGNER = "a.example/signer"


def certificate(*extensions: x509.ExtensionType, key: Any = KEY, start: datetime = LONG_AGO, hours: float = 1) -> str:
    nobody = x509.Name([])
    builder = x509.CertificateBuilder(nobody, nobody, key.public_key(), 1, start, start + timedelta(hours=hours))
    for extension in extensions:
        builder = builder.add_extension(extension, critical=True)
    return builder.sign(KEY, None).public_bytes(Encoding.PEM).decode()


CA, OTHER_CA = (certificate(x509.BasicConstraints(True, None), key=key) for key in (KEY, OTHER_KEY))


def pem_block(label: str, der: bytes = b"junk") -> str:
    return f"-----BEGIN {label}-----\n{base64.encodebytes(der).decode()}-----END {label}-----\n"


def stub_request(key: Any = KEY) -> str:
    algorithm = None if isinstance(key, Ed25519PrivateKey | Ed448PrivateKey) else SHA256()
    request = x509.CertificateSigningRequestBuilder(x509.Name([])).sign(key, algorithm)
    return base64.b64encode(request.public_bytes(Encoding.DER)).decode()


def request_spec(**fields: Any) -> Object:
    """The spec of a PodCertificateRequest."""
    names = {f"{kind}{field}": "x" for kind in ("pod", "serviceAccount", "node") for field in ("Name", "UID")}
    return {"signerName": SIGNER, **names, "stubPKCS10Request": stub_request(), **fields}


def outcome(*types: str, status: str = "True") -> Object:
    fields = {"status": status, "reason": "Tested", "message": "", "lastTransitionTime": format_time(LONG_AGO)}
    return {"conditions": [{"type": each, **fields} for each in types]}


def issued(key: Any = KEY, start: datetime = LONG_AGO, hours: float = 1, refresh_minutes: int = 30) -> Object:
    """The status of a PodCertificateRequest with a certificate."""
    minutes = {"notBefore": 0, "beginRefreshAt": refresh_minutes, "notAfter": 60 * hours}
    times = {field: format_time(start + timedelta(minutes=after)) for field, after in minutes.items()}
    return outcome("Issued") | {"certificateChain": certificate(key=key, start=start, hours=hours)} | times
