"""An image registry that serves an OCI archive, according to OCI's distribution specification."""

from __future__ import annotations

import base64
import http.server
import json
import re
import ssl
import tarfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

LOGIN = "reader:secret"


def read_archive(path: Path) -> dict[str, bytes]:
    with tarfile.open(path) as archive:
        return {each.name: file.read() for each in archive if (file := archive.extractfile(each))}


@contextmanager
def serve_archive(
    path: Path, *, host: str = "127.0.0.1", certificate: Path | None = None, aliases: Mapping[str, str] = {}
) -> Iterator[tuple[str, list[str]]]:
    """Yields the registry's address and the requests that it has received. Images have their names without the host.
    certificate: a file with a certificate and its key, to serve HTTPS and ask for LOGIN. aliases: of repositories."""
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
                self.wfile.write(body)

        do_HEAD = do_GET

        def log_message(self, *_: object) -> None:
            """Nothing is printed."""

    with http.server.ThreadingHTTPServer((host, 0), Handler) as server:
        if certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{host}:{server.server_address[1]}", asked
        finally:
            server.shutdown()
