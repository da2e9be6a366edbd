"""An OIDC provider: it publishes keys over HTTPS on loopback, and signs any claims. Each path is an issuer."""

import base64
import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

from tests.support.etcds import certificates

ABSENT = object()


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def new_key(kind: str):
    if kind == "rsa":
        return rsa.generate_private_key(65537, 2048)
    return ec.generate_private_key({"p256": ec.SECP256R1, "p384": ec.SECP384R1}[kind]())


def jwk(name: str, key) -> dict:
    numbers = key.public_key().public_numbers()
    if isinstance(key, rsa.RSAPrivateKey):
        return {"kid": name, "kty": "RSA", "n": encode(numbers.n.to_bytes(256)), "e": "AQAB"}
    x, y = (encode(each.to_bytes(key.key_size // 8)) for each in (numbers.x, numbers.y))
    return {"kid": name, "kty": "EC", "crv": f"P-{key.key_size}", "x": x, "y": y}


def signature(key, algorithm: str, message: bytes) -> bytes:
    if algorithm[:2] not in ("RS", "PS", "ES"):
        return b""
    digest = getattr(hashes, f"SHA{algorithm[2:]}")()
    if isinstance(key, ec.EllipticCurvePrivateKey):
        pair = decode_dss_signature(key.sign(message, ec.ECDSA(digest)))
        return b"".join(each.to_bytes(key.key_size // 8) for each in pair)
    pss = padding.PSS(padding.MGF1(digest), padding.PSS.DIGEST_LENGTH)
    return key.sign(message, pss if algorithm.startswith("PS") else padding.PKCS1v15(), digest)


class Provider:
    """keys: all that can sign. published: the names of those in the key set. failing: it responds with 503."""

    def __init__(self, url: str, ca: Path) -> None:
        self.url, self.ca = url, ca
        self.keys = {kind: new_key(kind) for kind in ("rsa", "p256", "p384")} | {"unknown": new_key("p256")}
        self.published = ["rsa", "p256", "p384"]
        self.failing = False
        self.responding, self.blocked = threading.Event(), threading.Event()
        self.responding.set()

    def token(self, issuer: str, claims: dict | None = None, key: str = "rsa", **header) -> str:
        """A valid token, except for what is given. A function as a claim gets the current time."""
        now = int(time.time())
        standard = {"iss": f"{self.url}/{issuer}", "aud": "knarr", "sub": "42", "iat": now, "exp": now + 3600}
        payload = {
            name: value(now) if callable(value) else value for name, value in (standard | (claims or {})).items()
        }
        header = {"alg": {"rsa": "RS256", "p384": "ES384"}.get(key, "ES256"), "kid": key} | header
        parts = [{name: value for name, value in part.items() if value is not ABSENT} for part in (header, payload)]
        signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
        return f"{signed}.{encode(signature(self.keys[key], header['alg'], signed.encode()))}"

    def respond(self, path: str) -> tuple[int, dict]:
        if not self.responding.is_set():
            self.blocked.set()
            self.responding.wait()
        issuer = f"{self.url}/{path.split('/')[1]}"
        if self.failing:
            return 503, {}
        if path.endswith("/moved"):
            return 302, {}
        if path.endswith("/keys"):
            return 200, {"keys": [jwk(name, self.keys[name]) for name in self.published]}
        return 200, {"issuer": issuer.replace("impostor", "flags"), "jwks_uri": f"{issuer}/moved"}


@contextmanager
def provider(directory: Path) -> Iterator[Provider]:
    class Handler(BaseHTTPRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):  # a server that stops closes its connections
                super().handle()

        def do_GET(self) -> None:
            code, document = made.respond(self.path)
            body = json.dumps(document).encode()
            self.send_response(code)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Content-Type", "application/json")
            self.send_header("Location", self.path.replace("/moved", "/keys"))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_arguments) -> None:
            pass

    certificates(directory, ["127.0.0.1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "etcd.crt", directory / "etcd.key")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        made = Provider(f"https://127.0.0.1:{server.server_port}", directory / "ca.crt")
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield made
        finally:
            made.responding.set()
            server.shutdown()
