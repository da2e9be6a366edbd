"""Reads every stored object from a server, and every key from an etcd."""

from __future__ import annotations

import json
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.clusters import Cluster, eventually
from tests.support.etcds import Etcd

ADDRESS = "127.77.0.95"  # of the master in all fixtures
WAIT_SECONDS = 120


@contextmanager
def serving(program: Path, master: Cluster, *flags: str) -> Iterator[None]:
    """The API server without controllers and agent, so that little changes."""

    def ready() -> bool:
        if server.poll() is not None:
            raise RuntimeError(f"the server ended: {log.read_text()}")
        try:
            return master.http("GET", "/readyz")[0] == 200
        except OSError:
            return False

    log = master.data_dir.with_suffix(".log")
    command = [program, "server", "--data-dir", master.data_dir, "--port", str(master.port), *flags]
    with open(log, "wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as server:
        try:
            eventually(ready, WAIT_SECONDS)
            yield
        finally:
            server.terminate()


def get(master: Cluster, path: str) -> Any:
    code, content = master.http("GET", path)
    assert code == 200, f"{path}: {content}"
    return content


def resources(master: Cluster) -> Iterator[tuple[str, dict[str, Any]]]:
    """The path of the API version and the discovery entry of each stored resource, in all its versions."""
    versions = [each["groupVersion"] for group in get(master, "/apis")["groups"] for each in group["versions"]]
    for prefix in ("/api/v1", *(f"/apis/{version}" for version in versions)):
        yield from ((prefix, each) for each in get(master, prefix)["resources"] if "watch" in each["verbs"])


def all_lists(master: Cluster) -> dict[str, Any]:
    """Path to list."""
    paths = [f"{prefix}/{resource['name']}" for prefix, resource in resources(master)]
    return {path: get(master, path) for path in paths}


def call_etcd(server: Etcd, method: str, body: dict[str, Any]) -> Any:
    """A call of etcd's service KV, in JSON. Keys and values are in base64."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # OpenSSL takes the certificate of the tests' etcd for self-signed, because its CA has the same name.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(server.folder / "etcd.crt", server.folder / "etcd.key")
    opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=context), urllib.request.ProxyHandler({}))
    url = f"https://{server.members[0]}/v3/kv/{method}"
    with opener.open(url, json.dumps(body).encode(), WAIT_SECONDS) as response:
        return json.load(response)
