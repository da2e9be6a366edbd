"""Valid and invalid ClusterTrustBundles and PodCertificateRequests, which extend the table in `cases`. What depends on
the clock or on a signature is in tests/api/test_pod_certificates.py."""

import ssl
from collections.abc import Callable, Iterator
from typing import Any

from cryptography import x509

from tests.support.x509_samples import (
    CA,
    OTHER_CA,
    OTHER_KEY,
    SIGNER,
    certificate,
    issued,
    outcome,
    pem_block,
    request_spec,
)

Object = dict[str, Any]
Make = Callable[..., Object]

VERSION = "certificates.k8s.io/v1"
BUNDLE = {"apiVersion": VERSION, "kind": "ClusterTrustBundle", "metadata": {"name": "b"}, "spec": {"trustBundle": CA}}
REQUEST = {
    "apiVersion": VERSION,
    "kind": "PodCertificateRequest",
    "metadata": {"name": "r", "namespace": "default"},
    "spec": request_spec(),
}
SIGNED = {"metadata__name": "a.example:signer:b", "spec__signerName": SIGNER}
DER = ssl.PEM_cert_to_DER_cert(CA)
VERSION_AND_SERIAL = b"\xa0\x03\x02\x01\x02\x02\x01"


def with_serial(byte: bytes) -> str:
    return pem_block("CERTIFICATE", DER.replace(VERSION_AND_SERIAL + b"\x01", VERSION_AND_SERIAL + byte))


ANCHORS = {
    "two, with comments": f"first\n{CA}second\n{OTHER_CA}end",
    "none": "",
    "only text": "text",
    "duplicate": CA + OTHER_CA + CA,
    "key and junk": CA + pem_block("PRIVATE KEY") + pem_block("CERTIFICATE") + CA,
    "empty block": pem_block("CERTIFICATE", b""),
    "headers": CA.replace("\n", "\nName: value\n\n", 1),
    "leaf": certificate() + certificate(x509.BasicConstraints(False, None)),
    "serial zero": with_serial(b"\x00"),
    "negative serial": with_serial(b"\xff"),
    "trailing bytes": pem_block("CERTIFICATE", DER + b"\x00"),
    "spaces and CRLF": CA.replace("\n", " \r\n"),
    "indented": f" {CA}",
    "no last newline": CA.strip(),
    "no newline between": CA.strip() + OTHER_CA,
    "unfinished block": f"-----BEGIN X-----\n{CA}",
    "other end": CA.replace("END CERTIFICATE", "END X"),
    "bad base64 is skipped": CA.replace("\n", "\n!", 1) + CA,
}
BUNDLES: dict[str, Object] = {
    "plain": {},
    "signer": SIGNED,
    "no prefix": {"spec__signerName": SIGNER},
    "no signer": {"metadata__name": "a:b"},
    "slash": {"metadata__name": "a/b"},
    "bad suffix": SIGNED | {"metadata__name": "a.example:signer:B"},
    "generateName": SIGNED | {"metadata__generateName": "b-"},
    "bad signer": {"metadata__name": "a:b", "spec__signerName": "a"},
    **{name: {"spec__trustBundle": text} for name, text in ANCHORS.items()},
}
REQUESTS: dict[str, Object] = {
    "plain": {},
    "status": {"status": outcome("Denied")},
    "empty": {"spec": {}},
    "names": {"spec__podName": "A", "spec__nodeUID": "u" * 129, "spec__signerName": "a/b"},
    "annotations": {"spec__unverifiedUserAnnotations": {"A.example/b": "c"}},
    **{f"annotation {key}": {"spec__unverifiedUserAnnotations": {key: ""}} for key in ("", "Plain", "a/-")},
    **{f"{seconds} s": {"spec__maxExpirationSeconds": seconds} for seconds in (0, 3599, 3600, 7862400, 7862401)},
    "reserved signer": {"spec__signerName": "a.kubernetes.io/b", "spec__maxExpirationSeconds": 86401},
    "junk": {"spec__stubPKCS10Request": "AAAA"},
    "long": {"spec__stubPKCS10Request": "AAAA" * 3414},
}
NAMES = [*map(x509.DNSName, ("a.example", "", ".a..b")), *map(x509.RFC822Name, ("a@b.example", "a..b@c", "nobody"))]
CHAINS = {
    "no chain": "",
    "key": pem_block("PRIVATE KEY"),
    "junk": pem_block("CERTIFICATE"),
    "other key": certificate(key=OTHER_KEY),
    "names": certificate(x509.SubjectAlternativeName(NAMES)),
}
STATUSES: dict[str, Object] = {
    "unchanged": {},
    "denied": outcome("Denied"),
    "unknown": outcome("Ready"),
    "false": outcome("Failed", status="False"),
    "two": outcome("Denied", "Failed"),
    "no reason": {"conditions": [{"type": "Denied", "status": "True"}]},
    "denied with a chain": issued() | outcome("Denied"),
    "only a chain": {"certificateChain": "x"},
    "no times": outcome("Issued") | {"certificateChain": certificate()},
    "other start": issued() | {"notBefore": "2021-01-01T00:00:00Z"},
    **{name: issued() | {"certificateChain": chain} for name, chain in CHAINS.items()},
}


def certificates(change: Make) -> Iterator[tuple[str, Object]]:
    yield from ((name, change(BUNDLE, **places)) for name, places in BUNDLES.items())
    yield from ((name, change(REQUEST, **places)) for name, places in REQUESTS.items())


def certificate_updates(change: Make) -> Iterator[tuple[str, Object, Object]]:
    yield "other anchors", BUNDLE, {"spec__trustBundle": OTHER_CA}
    yield "no anchors", BUNDLE, {"spec__trustBundle": "text"}
    yield "signer added", BUNDLE, {"spec__signerName": SIGNER}
    yield "signer removed", change(BUNDLE, **SIGNED), {"spec__signerName": ""}
    yield "label and status", REQUEST, {"metadata__labels": {"a": "b"}, "status": outcome("Denied")}
    yield "other pod", REQUEST, {"spec__podName": "other"}


def certificate_statuses() -> Iterator[tuple[str, Object, Object, Object]]:
    yield from ((name, REQUEST, {}, status) for name, status in STATUSES.items())
    yield "still denied", REQUEST, outcome("Denied"), outcome("Denied")
    yield "denial removed", REQUEST, outcome("Denied"), {}
