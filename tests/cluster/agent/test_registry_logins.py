"""Goal: each login reaches its own registry and no other host. Method: a real containerd pulls from servers on loopback
that ask for a login, record it, and have no images."""

import base64
import http.server
import json
import threading
from contextlib import contextmanager
from urllib.parse import parse_qs

import pytest
from knarr.agent.images.pull import ImageError, ImagePuller
from knarr.agent.images.registries import FILE, Registries
from knarr.agent.runtime import SandboxSpec

from tests.cluster.agent.node import config_for, own_containerd


@contextmanager
def server(tokens=False, redirect=""):
    """Yields the address, and the set of the passwords that it gets."""
    passwords = set()

    class Handler(http.server.BaseHTTPRequestHandler):
        default_request_version = "HTTP/1.0"

        def do_GET(self):
            form = parse_qs(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
            login = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
            given = form.get("password", login.split(":")[1:]) if not tokens or "/token" in self.path else []
            passwords.update(given)
            self.send_response(307 if redirect else 404 if given else 401)
            self.send_header("Location", f"http://{redirect}{self.path}")
            self.send_header("WWW-Authenticate", f'{"Bearer" if tokens else "Basic"} realm="http://{address}/token"')
            self.end_headers()

        do_HEAD = do_POST = do_GET

        def log_message(self, *_):
            """Nothing is printed."""

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as made:
        address = f"127.0.0.1:{made.server_address[1]}"
        threading.Thread(target=made.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield address, passwords
        finally:
            made.shutdown()


async def test_each_login_goes_only_to_its_own_host(tmp_path):
    with (
        server() as (origin, at_origin),
        server() as (plain, at_plain),
        server() as (foreign, at_foreign),
        server(tokens=True) as (first, at_first),
        server(tokens=True) as (second, at_second),
        server(redirect=foreign) as (redirecting, _),
    ):
        passwords = {origin: "origin", plain: "plain", first: "first", second: "second", redirecting: "redirecting"}
        entries = {host: {"username": "me", "password": password} for host, password in passwords.items()}
        entries[origin]["mirrors"] = [f"http://{host}" for host in (foreign, first, second, redirecting)]
        (tmp_path / FILE).write_text(json.dumps(entries))
        logins = json.dumps({"auths": {host: {"username": "me", "password": "pod"} for host in (origin, redirecting)}})
        secret = {"data": {".dockerconfigjson": base64.b64encode(logins.encode()).decode()}}
        async with own_containerd(tmp_path) as runtime:
            puller = ImagePuller(runtime, registries=Registries.of(config_for(tmp_path)))
            sandbox = SandboxSpec("p", "default", "uid", 0)
            for host in (origin, plain, redirecting):
                with pytest.raises(ImageError):
                    await puller.ensure("uid", {"image": f"{host}/app:1"}, sandbox, [secret], lambda *_: None)
    assert (at_origin, at_plain, at_foreign) == ({"origin", "pod"}, {"plain"}, set())
    assert (at_first, at_second) == ({"first"}, {"second"})
