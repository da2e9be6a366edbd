"""An image registry that serves an OCI archive, according to OCI's distribution specification."""

import base64
import http.server
import json
import re
import ssl
import tarfile
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from io import BufferedIOBase
from pathlib import Path

from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.crypto.certificates import PEM, CertificateSpec, make_key, pem_of_key, sign

LOGIN = "reader:secret"


def server_certificate(folder: Path) -> tuple[Path, Path]:
    """(a CA, a certificate for loopback with its key)"""
    authority, ca_key = ensure_authority(folder)
    key = make_key()
    made = sign(CertificateSpec("server", "registry", names=("127.0.0.1",)), key.public_key(), authority, ca_key)
    server = folder / "server.pem"
    server.write_bytes(made.public_bytes(PEM) + pem_of_key(key))
    return folder / "ca.crt", server


def client_certificate(folder: Path) -> tuple[Path, Path]:
    """(a certificate from the CA in `folder`, its key)"""
    authority, ca_key = ensure_authority(folder)
    key = make_key()
    made = sign(CertificateSpec("client", "node"), key.public_key(), authority, ca_key)
    (folder / "client.crt").write_bytes(made.public_bytes(PEM))
    (folder / "client.key").write_bytes(pem_of_key(key))
    return folder / "client.crt", folder / "client.key"


def read_archive(path: Path) -> dict[str, bytes]:
    with tarfile.open(path) as archive:
        return {each.name: file.read() for each in archive if (file := archive.extractfile(each))}


@contextmanager
def serve_archive(
    path: Path,
    *,
    host: str = "127.0.0.1",
    port: int = 0,
    certificate: Path | None = None,
    aliases: Mapping[str, str] = {},
    client_ca: Path | None = None,
    send: Callable[[BufferedIOBase, bytes], object] = lambda stream, body: stream.write(body),
) -> Iterator[tuple[str, list[str]]]:
    """Yields the registry's address and the requests that it has received. Images have their names without the host.
    certificate: a file with a certificate and its key, to serve HTTPS and ask for LOGIN. aliases: of repositories.
    client_ca: demands a client certificate from this CA. send: writes a response's body."""
    contents = read_archive(path)
    entries = json.loads(contents["index.json"])["manifests"]
    digests = {each["annotations"]["io.containerd.image.name"].partition("/")[2]: each["digest"] for each in entries}
    media_types = {each["digest"]: each["mediaType"] for each in entries}
    asked: list[str] = []

    def digest_of(request: str) -> str:
        found = re.match(r"/v2/([^?]+)/(?:manifests|blobs)/([^?]+)", request)
        return digests.get(f"{aliases.get(found[1], found[1])}:{found[2]}", found[2]) if found else ""

    class Handler(http.server.BaseHTTPRequestHandler):
        # containerd 2 tries TLS first, and falls back only if the error has a status line, as a real registry's has.
        default_request_version = "HTTP/1.0"

        def do_GET(self) -> None:
            asked.append(self.path)
            login = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
            if certificate is not None and login != LOGIN:
                self.send_response(401)
                self.send_header("WWW-Authenticate", 'Basic realm="registry"')
                self.send_header("Content-Length", "0")
                self.end_headers()
                return
            digest = digest_of(self.path)
            body = contents.get("blobs/" + digest.replace(":", "/"))
            if body is None:
                self.send_error(404)
                return
            self.send_response(200)
            self.send_header("Content-Type", media_types.get(digest, "application/octet-stream"))
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Docker-Content-Digest", digest)
            self.end_headers()
            if self.command == "GET":
                send(self.wfile, body)

        do_HEAD = do_GET

        def log_message(self, *_: object) -> None:
            """Nothing is printed."""

    with http.server.ThreadingHTTPServer((host, port), Handler) as server:
        if certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            if client_ca is not None:
                context.load_verify_locations(client_ca)
                context.verify_mode = ssl.CERT_REQUIRED
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{host}:{server.server_address[1]}", asked
        finally:
            server.shutdown()
