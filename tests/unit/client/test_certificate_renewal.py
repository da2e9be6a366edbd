"""Goal: once a client has loaded its renewed certificate, it sends no new request with the old one. Method: a server on
loopback that records who asks, and holds one request during the renewal."""

import asyncio
import ssl

from aiohttp import web
from aiohttp.test_utils import RawTestServer
from knarr.client import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.crypto.certificates import CertificateSpec, make_key, pem_of, pem_of_key, sign

from tests.support.polling import until


def issue(folder, file, name, addresses=()):
    """Returns the path of a file with the certificate and its key."""
    key = make_key()
    certificate = sign(CertificateSpec(file, name, names=addresses), key.public_key(), *ensure_authority(folder))
    (folder / file).write_bytes(pem_of(certificate).encode() + pem_of_key(key))
    return str(folder / file)


async def test_a_connection_that_was_busy_during_the_renewal_is_not_used_again(tmp_path):
    callers, rejected, released = [], set(), asyncio.Event()

    async def handle(request):
        [[(_, name)]] = request.get_extra_info("peercert")["subject"]
        callers.append(name)
        if request.path == "/slow":
            await released.wait()
            return web.Response()
        return web.Response(status=401 if name in rejected else 200)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issue(tmp_path, "server.pem", "server", ("127.0.0.1",)))
    context.load_verify_locations(tmp_path / "ca.crt")
    context.verify_mode = ssl.CERT_REQUIRED
    server = RawTestServer(handle)
    await server.start_server(ssl=context)
    own = issue(tmp_path, "client.pem", "old")
    connection = Connection((f"https://127.0.0.1:{server.port}",), (tmp_path / "ca.crt").read_bytes(), files=(own, own))
    async with server, HttpClient(connection) as client:
        slow = asyncio.create_task(client.request("GET", "/slow"))
        await until(lambda: callers)
        issue(tmp_path, "client.pem", "new")
        rejected.add("old")
        await client.request("GET", "/")
        released.set()
        await slow
        for _ in range(5):
            await client.request("GET", "/")
    assert callers == ["old", "old", *["new"] * 6]
