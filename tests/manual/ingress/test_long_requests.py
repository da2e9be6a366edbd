"""Uploads, downloads and streams outlast Traefik's 60 s, but a client that sends nothing does not. Proxies are trusted
only when they are named, and a wrong argument harms no site.

Method: one host with a real Traefik. The application runs in this process, behind an Ingress and behind a Gateway. All
long requests run at the same time. The tests build on each other.
"""

import json
import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

import grpc
import pytest
from knarr.agent.daemons.containerd import import_images
from knarr.ingress.objects import BODY_PAUSE_MAX

from tests.support.clusters import run
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster
from tests.support.ingress import Pebble, module_proxy, pebble, traefik_image
from tests.support.polling import eventually

LONG_SECONDS = 70
PAUSE_SECONDS = 20  # stands in for BODY_PAUSE_MAX
WAIT_SECONDS = 180
HOSTS = ("ingress.test", "gateway.test")
BACKEND = """
apiVersion: v1
kind: Service
metadata:
  name: {name}
  annotations: {{traefik.ingress.kubernetes.io/service.serversscheme: {scheme}}}
spec: {{ports: [{{name: main, port: 80, appProtocol: {protocol}}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
ports: [{{name: main, port: {port}}}]
endpoints: [{{addresses: [{address}]}}]
"""
GATEWAY = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: site
  annotations: {kubernetes.io/tls-acme: "true"}
spec:
  gatewayClassName: traefik
  listeners:
    - {name: http, port: 80, protocol: HTTP, hostname: gateway.test}
    - {name: https, port: 443, protocol: HTTPS, hostname: gateway.test, tls: {certificateRefs: [{name: gateway}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: site}
spec:
  parentRefs: [{name: site}]
  rules:
    - backendRefs: [{name: web, port: 80}]
    - {matches: [{path: {value: /Echo}}], backendRefs: [{name: grpc, port: 80}]}
"""


class Application(BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        size = 0
        while (line := self.rfile.readline().strip()) not in (b"", b"0"):
            size += len(self.rfile.read(int(line, 16) + 2)) - 2
        self.rfile.readline()
        if self.path == "/late":
            time.sleep(LONG_SECONDS)
        self.begin(200, {})
        self.wfile.write(f"got {size}".encode())

    def do_GET(self) -> None:
        if self.path == "/socket":
            self.protocol_version = "HTTP/1.1"
            self.begin(101, {"Connection": "Upgrade", "Upgrade": "websocket"})
            self.wfile.write(self.rfile.readline())
        elif self.path == "/events":
            self.begin(200, {"Content-Type": "text/event-stream"})
            self.wfile.write(b"data: first\n\n")
            time.sleep(LONG_SECONDS)
            self.wfile.write(b"data: last\n\n")
        elif self.path == "/download":
            self.begin(200, {"Content-Length": str(LONG_SECONDS)})
            for _ in range(LONG_SECONDS):
                self.wfile.write(b"x")
                time.sleep(1)
        else:
            self.begin(200, {})
            self.wfile.write(self.headers["X-Forwarded-For"].encode())

    def begin(self, code: int, headers: dict[str, str]) -> None:
        self.send_response_only(code)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()


@dataclass
class Site:
    host: HostCluster
    client_address: str
    acme: Pebble

    def enable(self, *flags: str) -> None:
        done = self.host.knarr("ingress", "enable", *flags)
        assert done.code == 0, done.err + self.log()
        self.wait_for_one_pod()

    def wait_for_one_pod(self) -> None:
        eventually(lambda: len(self.host.json("get", "pods", "-n", "knarr-ingress")["items"]) == 1, step=2)

    def log(self) -> str:
        return self.host.kubectl("logs", "-n", "knarr-ingress", "daemonset/traefik").out

    def curl(self, name: str, path: str, *flags: str, feed: str = "true") -> str:
        """A request by HTTPS, whose certificate is verified. feed: the command that writes curl's input."""
        command = (
            "curl",
            "-sS",
            "--noproxy",
            "*",
            "--connect-to",
            f"::{self.host.address}:",
            "--cacert",
            self.acme.root,
        )
        script = f'({feed}) | "$@"'
        done = run("sh", "-c", script, "sh", *command, *flags, f"https://{name}{path}", timeout=WAIT_SECONDS)
        return done.out + done.err

    @contextmanager
    def connect(self, name: str = "") -> Iterator[socket.socket]:
        """To port 443 with TLS for this name; without one, to port 80."""
        with ExitStack() as stack:
            stream = stack.enter_context(
                socket.create_connection((self.host.address, 443 if name else 80), WAIT_SECONDS)
            )
            if name:
                context = ssl.create_default_context(cafile=self.acme.root)
                stream = stack.enter_context(context.wrap_socket(stream, server_hostname=name))
            yield stream


@contextmanager
def applications(host: HostCluster, address: str) -> Iterator[None]:
    """The Services web and grpc."""
    echo = {"Stream": grpc.stream_stream_rpc_method_handler(lambda requests, _: requests)}
    with ThreadingHTTPServer((address, 0), Application) as web, ThreadPoolExecutor(8) as pool, ExitStack() as stack:
        threading.Thread(target=web.serve_forever).start()
        stack.callback(web.shutdown)
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("Echo", echo)])
        port = server.add_insecure_port(f"{address}:0")
        server.start()
        stack.callback(server.stop, None)
        for backend in (
            BACKEND.format(name="web", scheme="http", protocol="http", address=address, port=web.server_port),
            BACKEND.format(name="grpc", scheme="h2c", protocol="kubernetes.io/h2c", address=address, port=port),
        ):
            host.ok("apply", "-f", "-", stdin=backend)
        yield


def shorten_pause(site: Site) -> None:
    files = site.host.json("get", "configmap/traefik", "-n", "knarr-ingress")["data"]
    changed = {"acme.yaml": files["acme.yaml"].replace(f'"{BODY_PAUSE_MAX}"', f'"{PAUSE_SECONDS}s"')}
    site.host.ok("patch", "configmap/traefik", "-n", "knarr-ingress", "-p", json.dumps({"data": changed}))
    site.host.ok("rollout", "restart", "daemonset/traefik", "-n", "knarr-ingress")
    site.host.ok("rollout", "status", "daemonset/traefik", "-n", "knarr-ingress")
    site.wait_for_one_pod()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("requests")
    with cluster_of(folder, images, masters=1, nodes=0) as (host,), patch.dict(os.environ, GOPROXY=module_proxy()):
        address = f"{host.address.rpartition('.')[0]}.1"
        import_images(f"unix://{host.socket}", traefik_image())
        with pebble(folder, address, resolve_to=host.address) as acme, applications(host, address):
            made = Site(host, address, acme)
            made.enable(*acme.flags)
            host.ok("apply", "-f", "-", stdin=GATEWAY)
            rules = ("--rule=ingress.test/*=web:80,tls=ingress", "--rule=ingress.test/Echo*=grpc:80")
            host.ok("create", "ingress", "site", *rules, "--annotation=kubernetes.io/tls-acme=true")
            annotation = "--annotation=traefik.ingress.kubernetes.io/router.respondingtimeouts.readtimeout=5s"
            host.ok("create", "ingress", "brief", "--rule=ingress.test/brief*=web:80", annotation)
            eventually(lambda: {made.curl(name, "/") for name in HOSTS} == {address}, step=2)
            shorten_pause(made)
            yield made
            print(made.log())


def read_to_end(stream: socket.socket) -> bytes:
    received = b""
    with suppress(ConnectionResetError):
        while part := stream.recv(4096):
            received += part
    return received


def upload(site: Site, name: str, version: str, path: str = "/") -> str:
    feed = f"for each in $(seq {LONG_SECONDS // 2}); do echo x; sleep 2; done"
    return site.curl(name, path, version, "-T-", feed=feed)


def websocket(site: Site, name: str) -> bool:
    with site.connect(name) as stream:
        stream.sendall(
            f"GET /socket HTTP/1.1\r\nHost: {name}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n".encode()
        )
        assert stream.recv(4096).startswith(b"HTTP/1.1 101")
        time.sleep(LONG_SECONDS)
        stream.sendall(b"hello\n")
        return stream.recv(4096) == b"hello\n"


def events(site: Site, name: str) -> bool:
    """The first event must not wait for the last."""
    with site.connect(name) as stream:
        stream.sendall(f"GET /events HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n".encode())
        received = b""
        while b"first" not in received and (part := stream.recv(4096)):
            received += part
        return b"last" not in received and b"last" in read_to_end(stream)


def grpc_stream(site: Site, name: str) -> bool:
    def messages() -> Iterator[bytes]:
        yield b"first"
        time.sleep(LONG_SECONDS)
        yield b"last"

    credentials = grpc.ssl_channel_credentials(site.acme.root.read_bytes())
    options = [("grpc.ssl_target_name_override", name), ("grpc.enable_http_proxy", 0)]
    with grpc.secure_channel(f"{site.host.address}:443", credentials, options) as channel:
        return list(channel.stream_stream("/Echo/Stream")(messages(), timeout=WAIT_SECONDS)) == [b"first", b"last"]


def is_closed_after(site: Site, sent: str) -> bool:
    """Raises TimeoutError if Traefik keeps the connection."""
    with site.connect() as stream:
        stream.sendall(sent.encode())
        return b" 200 " not in read_to_end(stream)


LASTING: dict[str, Callable[[Site, str], bool]] = {
    "upload by HTTP/1.1": lambda site, name: upload(site, name, "--http1.1") == f"got {LONG_SECONDS}",
    "upload by HTTP/2": lambda site, name: upload(site, name, "--http2") == f"got {LONG_SECONDS}",
    "late response": lambda site, name: site.curl(name, "/late", "--http1.1", "-T-", feed="echo x") == "got 2",
    "download": lambda site, name: site.curl(name, "/download") == "x" * LONG_SECONDS,
    "server-sent events": events,
    "WebSocket": websocket,
    "gRPC stream": grpc_stream,
}
ENDING = {
    "nothing": "",
    "half a header": "GET / HTTP/1.1\r\nHost: ingress.test\r\n",
    "half a body": "PUT / HTTP/1.1\r\nHost: ingress.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
}


@pytest.fixture(scope="module")
def results(site: Site) -> dict[Any, Future[Any]]:
    with ThreadPoolExecutor(32) as pool:
        started: dict[Any, Future[Any]] = {"brief": pool.submit(upload, site, HOSTS[0], "--http1.1", "/brief")}
        started |= {
            (kind, name): pool.submit(request, site, name) for kind, request in LASTING.items() for name in HOSTS
        }
        return started | {kind: pool.submit(is_closed_after, site, sent) for kind, sent in ENDING.items()}


@pytest.mark.parametrize("name", HOSTS)
@pytest.mark.parametrize("kind", LASTING)
def test_a_long_request_lasts(results: dict[Any, Future[Any]], kind: str, name: str) -> None:
    assert results[kind, name].result()


@pytest.mark.parametrize("kind", ENDING)
def test_a_client_that_stops_sending_is_disconnected(results: dict[Any, Future[Any]], kind: str) -> None:
    assert results[kind].result()


def test_the_read_timeout_of_an_ingress_is_obeyed(results: dict[Any, Future[Any]]) -> None:
    assert "got" not in results["brief"].result()


@pytest.mark.parametrize("name", [*HOSTS, "unknown.test"])
def test_a_challenge_is_answered_behind_a_redirect_to_https(site: Site, name: str) -> None:
    assert site.curl(name, "/.well-known/acme-challenge/token", "--insecure").startswith("token.")


def test_only_named_proxies_can_give_the_clients_address(site: Site) -> None:
    def forwarded_for(preface: str, header: str) -> str:
        with site.connect() as stream:
            stream.sendall(f"{preface}GET / HTTP/1.0\r\nHost: ingress.test\r\n{header}\r\n".encode())
            return read_to_end(stream).decode().partition("\r\n\r\n")[2]

    header, preface = "X-Forwarded-For: 192.0.2.7\r\n", "PROXY TCP4 192.0.2.8 192.0.2.1 4000 80\r\n"
    assert forwarded_for("", header) == site.client_address and "192.0.2.8" not in forwarded_for(preface, "")
    site.enable(f"--trusted-proxies={site.client_address}", f"--proxy-protocol={site.client_address}")
    assert forwarded_for("", header) == f"192.0.2.7, {site.client_address}"
    assert forwarded_for(preface, header) == "192.0.2.8"


def test_a_wrong_argument_changes_nothing(site: Site) -> None:
    def stored() -> str:
        objects = ("daemonset/traefik", "configmap/settings", "-n", "knarr-ingress")
        return site.host.ok("get", *objects, "-o", "jsonpath={.items[*].spec}{.items[*].data}")

    before = stored()
    done = site.host.knarr("ingress", "enable", "--traefik-arg=acceslog=true")
    assert done.code == 1 and "acceslog" in done.err, done.err
    assert stored() == before and site.curl(HOSTS[0], "/") == site.client_address
    site.enable("--traefik-arg=accesslog=true")
    eventually(lambda: site.curl(HOSTS[0], "/logged") and "GET /logged" in site.log(), step=1)
