"""Checks that a Secret holds a certificate and its key, as Traefik needs them."""

import base64
import re
import warnings
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_der_private_key

from knarr.kits.objects import Object

_KEY_BLOCK: Final = re.compile(rb"-----BEGIN (?:[A-Z]{1,12} )?PRIVATE KEY-----([A-Za-z0-9+/=\s]{1,16384})-----END")
_PKCS8_START: Final = bytes.fromhex("02010030")
_ALGORITHMS: Final = tuple(map(bytes.fromhex, ("2a864886f70d010101", "2a8648ce3d0201", "2b6570")))  # RSA, EC, Ed25519


def key_pair_problem(secret: Object) -> str:
    """What is wrong with the Secret; "" if nothing is. The text reveals none of its data."""
    data = secret.get("data") or {}
    for key in ("tls.crt", "tls.key"):
        if not data.get(key):
            return f"it has no {key}"
    with warnings.catch_warnings(action="ignore"):
        problem = "its tls.crt is not a certificate in PEM format"
        try:
            public_key = x509.load_pem_x509_certificate(base64.b64decode(data["tls.crt"])).public_key()
            problem = "its tls.key is not an unencrypted RSA, ECDSA or Ed25519 key in PEM format"
            # The key is never used, and validating it would take long.
            private_key = load_der_private_key(_der_of(data["tls.key"]), None, unsafe_skip_rsa_key_validation=True)
            return "" if private_key.public_key() == public_key else "its tls.key does not belong to its tls.crt"
        except Exception:  # noqa: BLE001 - tenants can write the Secret, and the parser's errors have no common base
            return problem


def _der_of(encoded_pem: str) -> bytes:
    """The DER bytes of a key.

    Raises ValueError if there is no key, or if its algorithm is not RSA, EC or Ed25519. Go rejects other algorithms,
    and loading such a key can take minutes.
    """
    block = _KEY_BLOCK.search(base64.b64decode(encoded_pem))
    der = base64.b64decode(block[1]) if block else b""
    if not der or (_PKCS8_START in der[:8] and not any(each in der[:24] for each in _ALGORITHMS)):
        raise ValueError("no supported key")
    return der
