"""Goal: the certificates that OpenSSL creates by default work as they do with Kubernetes, and invalid ones do not.
Method: real handshakes with certificates that are self-signed, are marked as a CA, or have X.509 version 1."""

import http.client
import ssl
from collections.abc import Iterator
from contextlib import closing, nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID
from knarr import _core
from knarr.client.errors import ConnectionFailed
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.crypto.certificates import PEM, general_names, make_key, pem_of_key
from knarr.logs.credentials import tls_context
from knarr.logs.settings import LogEndpoint
from knarr.testing.cluster import Cluster

from tests.api.teams import named, send
from tests.api.webhooks import allow, serving
from tests.support.clusters import eventually
from tests.support.etcds import Etcd
from tests.support.targets import Target

SUBJECT = x509.Name.from_rfc4514_string("CN=ada,O=system:masters")
VERSION_3 = bytes.fromhex("a003020102")
ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")
REVIEW = b'{"apiVersion": "v1", "kind": "Review", "request": {"uid": "u"}}'
SEQUENCE, BIT_STRING = 0x30, 0x03


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    directory = tmp_path_factory.mktemp("certificates")
    with Cluster(directory, controllers=()) as cluster, closing(Target(cluster.kubeconfig, directory)) as target:
        yield target


def unsigned(key: ec.EllipticCurvePrivateKey, issuer: x509.Name, days: int) -> x509.CertificateBuilder:
    end = datetime.now(UTC) + timedelta(days=days)
    return x509.CertificateBuilder(issuer, SUBJECT, key.public_key(), 1, end - timedelta(days=10), end)


def der(tag: int, content: bytes) -> bytes:
    length = len(content).to_bytes(2, "big").lstrip(b"\0")
    return bytes([tag] if len(content) < 128 else [tag, 128 + len(length)]) + length + content


def version_1(server: Target, days: int = 1, forged: bool = False) -> tuple[bytes, bytes]:
    """A certificate and its key. The library writes only version 3, so this removes the version and signs again."""
    authority, authority_key = ensure_authority(server.folder / "pki")
    key, signer = make_key(), make_key() if forged else authority_key
    fields = unsigned(key, authority.subject, days).sign(signer, SHA256()).tbs_certificate_bytes.partition(VERSION_3)[2]
    signature = der(BIT_STRING, b"\0" + signer.sign(der(SEQUENCE, fields), ec.ECDSA(SHA256())))
    certificate = x509.load_der_x509_certificate(der(SEQUENCE, der(SEQUENCE, fields) + ECDSA_WITH_SHA256 + signature))
    assert certificate.version == x509.Version.v1
    return certificate.public_bytes(PEM), pem_of_key(key)


def self_signed(address: str = "127.0.0.1", days: int = 1, client_only: bool = False) -> tuple[bytes, bytes]:
    key = make_key()
    builder = unsigned(key, SUBJECT, days).add_extension(x509.BasicConstraints(True, None), critical=True)
    builder = builder.add_extension(x509.SubjectAlternativeName(general_names((address,))), critical=False)
    if client_only:
        builder = builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
    return builder.sign(key, SHA256()).public_bytes(PEM), pem_of_key(key)


def marked_as_ca(server: Target, fault: str) -> tuple[bytes, bytes]:
    """What `openssl req -x509 -CA` creates, for servers and clients."""
    authority, authority_key = ensure_authority(server.folder / "pki")
    key = make_key()
    builder = unsigned(key, authority.subject, -1 if fault == "expired" else 1)
    builder = builder.add_extension(x509.BasicConstraints(True, None), critical=True)
    builder = builder.add_extension(x509.SubjectAlternativeName(general_names(("127.0.0.1",))), critical=False)
    if fault == "purpose":
        builder = builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CODE_SIGNING]), critical=False)
    if fault == "extension":
        builder = builder.add_extension(x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), b""), critical=True)
    return builder.sign(key if fault == "forged" else authority_key, SHA256()).public_bytes(PEM), pem_of_key(key)


def status_with(server: Target, tmp_path: Path, pair: tuple[bytes, bytes], protocol: ssl.TLSVersion) -> int:
    (tmp_path / "client.pem").write_bytes(b"".join(pair))
    context = ssl.create_default_context(cafile=server.ca)
    context.maximum_version = protocol
    context.load_cert_chain(tmp_path / "client.pem")
    with closing(http.client.HTTPSConnection(server.host, server.port, context=context, timeout=30)) as connection:
        connection.request("GET", "/api/v1/nodes")
        return connection.getresponse().status


@pytest.mark.parametrize("fault", ["", "expired", "purpose", "forged"])
def test_the_server_verifies_a_client_that_is_marked_as_a_ca(server: Target, tmp_path: Path, fault: str) -> None:
    assert status_with(server, tmp_path, marked_as_ca(server, fault), ssl.TLSVersion.TLSv1_3) == (401 if fault else 200)


@pytest.mark.parametrize(
    ("fault", "error"),
    [("", ""), ("expired", "Expired"), ("purpose", "Purpose"), ("forged", "CaUsed"), ("extension", "Critical")],
)
async def test_the_client_verifies_a_server_that_is_marked_as_a_ca(
    server: Target, tmp_path: Path, fault: str, error: str
) -> None:
    with serving(tmp_path, marked_as_ca(server, fault)) as webhook:
        webhook.on("/", allow)
        async with HttpClient(Connection((webhook.url,), server.ca.read_bytes())) as client:
            with pytest.raises(ConnectionFailed, match=f"(?i){error}") if error else nullcontext():
                await client.request("POST", "/", body=REVIEW)
        assert webhook.paths() == ([] if error else ["/"])


def test_the_store_presents_version_1_to_etcd(server: Target, tmp_path: Path) -> None:
    etcd, ca, client = Etcd(tmp_path, [("127.0.0.1", ())]), tmp_path / "ca.crt", tmp_path / "client.pem"
    ca.write_bytes(ca.read_bytes() + server.ca.read_bytes())
    client.write_bytes(b"".join(version_1(server)))
    settings = {"members": etcd.members, "prefix": "/p/", "cluster": "", "known": False, "name": "m", "address": ""}
    etcd.start(0)
    try:
        eventually(lambda: etcd.ctl("endpoint", "health").code == 0)
        _core.Store.check(settings | {"tls": (str(ca), (str(client), str(client)))})
        with pytest.raises(OSError, match="etcd"):
            _core.Store.check(settings | {"tls": (str(ca), None)})
    finally:
        etcd.kill(0)


@pytest.mark.parametrize("protocol", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("days", "forged", "code"), [(1, False, 200), (-1, False, 401), (20, False, 401), (1, True, 401)]
)
def test_the_server_verifies_version_1(
    server: Target, tmp_path: Path, protocol: ssl.TLSVersion, days: int, forged: bool, code: int
) -> None:
    assert status_with(server, tmp_path, version_1(server, days, forged), protocol) == code


async def test_the_client_presents_version_1_with_its_own_key_only(server: Target) -> None:
    certificate, key = version_1(server)
    connection = Connection((server.url,), server.ca.read_bytes(), certificate, key)
    async with HttpClient(connection) as client:
        assert "NodeList" in str(await client.request("GET", "/api/v1/nodes"))
    with pytest.raises(ValueError, match="KeyMismatch"):
        HttpClient(replace(connection, key=pem_of_key(make_key())))


async def test_the_client_trusts_a_self_signed_server(tmp_path: Path) -> None:
    pair = self_signed()
    with serving(tmp_path, pair) as webhook:
        webhook.on("/", allow)
        async with HttpClient(Connection((webhook.url,), pair[0])) as client:
            await client.request("POST", "/", body=REVIEW)
        assert webhook.paths() == ["/"]


@pytest.mark.parametrize(
    ("pair", "error"),
    [
        (self_signed(), ""),
        (self_signed(days=-1), "has expired"),
        (self_signed(address="127.0.0.2"), "not valid for this name"),
        (self_signed(client_only=True), "InvalidPurpose"),
    ],
)
def test_a_webhook_may_be_its_own_ca(server: Target, tmp_path: Path, pair: tuple[bytes, bytes], error: str) -> None:
    path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    with serving(tmp_path, pair) as webhook:
        configured = {
            "name": "own.webhooks.example",
            "clientConfig": webhook.on("/own", allow),
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]}],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }
        server.post(path, named("own", webhooks=[configured]))
        response = send(server, "", "POST /api/v1/namespaces/default/secrets", named("s"))
        server.http("DELETE", f"{path}/own")
    assert (response.code, webhook.paths()) == ((500, []) if error else (201, ["/own"]))
    assert error in response.message


def pair_of(key: Any, authority: tuple[x509.Certificate, Any] | None = None) -> tuple[bytes, bytes]:
    issuer, signer = (authority[0].subject, authority[1]) if authority else (SUBJECT, key)
    builder = unsigned(key, issuer, 1).add_extension(x509.BasicConstraints(not authority, None), critical=True)
    builder = builder.add_extension(x509.SubjectAlternativeName(general_names(("127.0.0.1",))), critical=False)
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else SHA256()
    return builder.sign(signer, digest).public_bytes(PEM), pem_of_key(key)


@pytest.mark.parametrize("forged", [False, True])
async def test_a_server_and_its_ca_may_use_p521(tmp_path: Path, forged: bool) -> None:
    ca_key, key = (ec.generate_private_key(ec.SECP521R1()) for _ in range(2))
    ca = pair_of(ca_key)[0]
    with serving(tmp_path, pair_of(key, (x509.load_pem_x509_certificate(ca), key if forged else ca_key))) as webhook:
        webhook.on("/", allow)
        async with HttpClient(Connection((webhook.url,), ca)) as client:
            with pytest.raises(ConnectionFailed) if forged else nullcontext():
                await client.request("POST", "/", body=REVIEW)
        assert webhook.paths() == ([] if forged else ["/"])


async def test_a_client_may_use_p521(server: Target, tmp_path: Path) -> None:
    pair = pair_of(ec.generate_private_key(ec.SECP521R1()), ensure_authority(server.folder / "pki"))
    assert status_with(server, tmp_path, pair, ssl.TLSVersion.TLSv1_3) == 200
    async with HttpClient(Connection((server.url,), server.ca.read_bytes(), *pair)) as client:
        assert "NodeList" in str(await client.request("GET", "/api/v1/nodes"))


def test_python_accepts_a_ca_without_a_key_usage_where_its_default_is_strict(monkeypatch: pytest.MonkeyPatch) -> None:
    strict = ssl.create_default_context()
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: strict)
    context = tls_context(LogEndpoint("https://127.0.0.1:1"))
    assert context.verify_mode == ssl.CERT_REQUIRED and not context.verify_flags & ssl.VERIFY_X509_STRICT


def test_a_tls_secret_that_cannot_be_used_gets_a_warning(server: Target) -> None:
    def warning(certificate: bytes, key: bytes) -> str:
        data = {"tls.crt": certificate.decode(), "tls.key": key.decode()}
        secret = named("tls", type="kubernetes.io/tls", stringData=data)
        response = send(server, "", "POST /api/v1/namespaces/default/secrets", secret)
        assert response.code == 201
        return response.headers.get("warning", "")

    edwards = pair_of(ed25519.Ed25519PrivateKey.generate())
    assert warning(*edwards) == ""
    assert "any PEM data in certificate input" in warning(b"x", b"x")
    assert "may have been switched" in warning(*reversed(edwards))
    assert "a certificate rather than a key" in warning(edwards[0], edwards[0])
    for generate in (make_key, lambda: rsa.generate_private_key(65537, 2048)):
        certificate, pkcs8 = pair_of(key := generate())
        traditional = key.private_bytes(PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        assert warning(certificate, pkcs8) == warning(certificate, traditional) == ""
        assert "private key does not match" in warning(certificate, pem_of_key(generate()))
        assert "private key type does not match" in warning(certificate, edwards[1])
