"""Goal: an image that is missing on the node is pulled from its registry.

Method: a registry on loopback serves the local image according to OCI's distribution specification. Some pods use
this image, and one uses an image that does not exist there. A second registry has its own CA and wants a login.
"""

from __future__ import annotations

import base64
import http.server
import json
import re
import ssl
import tarfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from knarr.agent.images.registries import FILE
from knarr.agent.runtime import SandboxSpec
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.crypto.certificates import PEM, CertificateSpec, make_key, pem_of_key, sign

from tests.cluster.agent.node import TestNode, images, own_containerd

LOGIN = "reader:secret"


@contextmanager
def registry(certificate: Path | None = None) -> Iterator[tuple[str, list[str]]]:
    """(its address, the requests that it received). It has one image, busybox:1 or cache/mirrored:1. certificate: a
    file with a certificate and its key, for a registry that is served by HTTPS and wants a login."""
    with tarfile.open(images()) as archive:
        contents = {each.name: archive.extractfile(each).read() for each in archive if each.isfile()}  # type: ignore[union-attr]
    entries = json.loads(contents["index.json"])["manifests"]
    (image,) = (e for e in entries if e["annotations"]["io.containerd.image.name"] == "knarr.dev/busybox:1")
    asked: list[str] = []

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
            path = self.path.partition("?")[0]  # containerd tells a mirror whose images it wants
            kind, _, name = re.sub(r"^/v2/(busybox|cache/mirrored)/", "", path).partition("/")
            digest = image["digest"] if name == "1" else name
            body = contents.get("blobs/" + digest.replace(":", "/"))
            if body is None:
                self.send_error(404)
                return
            self.send_response(200)
            self.send_header("Content-Type", image["mediaType"] if kind == "manifests" else "application/octet-stream")
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Docker-Content-Digest", digest)
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(body)

        do_HEAD = do_GET

        def log_message(self, *_: object) -> None:
            """Nothing is printed."""

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}", asked
        finally:
            server.shutdown()


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_an_image_is_pulled_from_its_registry(tmp_path: Path, runtime: str) -> None:
    sleep = {"command": ["sleep", "1000"], "imagePullPolicy": "IfNotPresent"}
    with registry() as (address, asked):
        async with TestNode(tmp_path, runtime) as node:
            node.run("p", {"image": f"{address}/busybox:1", **sleep})
            await node.until_ready("p")
            assert any("/manifests/" in path for path in asked), asked
            assert node.container("p")["imageID"].startswith(f"{address}/busybox@sha256:")
            node.run("q", {"image": f"{address}/absent:1", **sleep})
            await node.api.until(lambda: "waiting" in node.container("q").get("state", {}))

            def refused() -> bool:
                reason = node.container("q")["state"].get("waiting", {}).get("reason")
                return reason in ("ErrImagePull", "ImagePullBackOff")

            await node.api.until(refused)


def certificates(folder: Path) -> tuple[Path, Path]:
    """(a CA, a certificate for loopback with its key)"""
    authority, ca_key = ensure_authority(folder)
    key = make_key()
    made = sign(CertificateSpec("server", "registry", names=("127.0.0.1",)), key.public_key(), authority, ca_key)
    server = folder / "server.pem"
    server.write_bytes(made.public_bytes(PEM) + pem_of_key(key))
    return folder / "ca.crt", server


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_a_registry_with_its_own_ca_and_logins_and_a_mirror(tmp_path: Path, runtime: str) -> None:
    ca, server = certificates(tmp_path)
    sleep = {"command": ["sleep", "1000"], "imagePullPolicy": "IfNotPresent"}
    with registry(server) as (address, asked):
        data = tmp_path / "data"
        data.mkdir()
        (data / FILE).write_text(f"{address}: {{ca: {ca}}}\n")
        async with TestNode(data, runtime) as node:
            login = {"auths": {address: {"auth": base64.b64encode(LOGIN.encode()).decode()}}}
            secret = base64.b64encode(json.dumps(login).encode()).decode()
            node.api.put("secrets", {"metadata": {"name": "login"}, "data": {".dockerconfigjson": secret}})
            node.run("refused", {"image": f"{address}/busybox:1", **sleep})
            await node.api.until(lambda: "ErrImagePull" in str(node.api.events("refused")) or asked)
            node.run("p", {"image": f"{address}/busybox:1", **sleep}, imagePullSecrets=[{"name": "login"}])
            await node.until_ready("p")
            name, password = LOGIN.split(":")
            mirrored = f"example.invalid: {{mirrors: ['https://{address}']}}\n"
            mirrored += f"other.invalid: {{mirrors: ['https://{address}/cache']}}\n"
            (data / FILE).write_text(f"{address}: {{ca: {ca}, username: {name}, password: {password}}}\n{mirrored}")
            node.run("q", {"image": "example.invalid/busybox:1", **sleep})
            await node.until_ready("q")
            node.run("r", {"image": "other.invalid/mirrored:1", **sleep})
            await node.until_ready("r")


async def test_images_are_pulled_and_loaded_without_overlayfs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As for a data directory inside a container."""
    monkeypatch.setattr("knarr.agent.daemons.containerd.snapshotter", lambda _directory: "native")
    with registry() as (address, _):
        async with own_containerd(tmp_path) as runtime:
            pulled = await runtime.pull_image(f"{address}/busybox:1", None, SandboxSpec("p", "default", "uid", 0))
            assert await runtime.image(pulled) is not None
            unpacked = (tmp_path / "agent/containerd/root").glob("io.containerd.snapshotter.v1.*/snapshots/*")
            assert {path.parents[1].suffix for path in unpacked} == {".native"}
