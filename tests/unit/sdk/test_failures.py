"""Goal: the client survives failures, or reports them in one line that says what to do. Method: expired
certificates, and a server on loopback that closes connections."""

import datetime
from typing import Any

import pytest
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from knarr import Client
from knarr.client import Expired
from knarr.client.kubeconfig import ConfigError, Connection

DISCOVERY = {
    "items": [
        {
            "versions": [
                {
                    "version": "v1",
                    "resources": [
                        {
                            "resource": "pods",
                            "responseKind": {"kind": "Pod"},
                            "scope": "Namespaced",
                            "verbs": ["get", "list", "watch"],
                        }
                    ],
                }
            ]
        }
    ]
}


def certificate(days: int) -> tuple[bytes, bytes]:
    """A self-signed certificate that expires in this many days, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "me")])
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(end - datetime.timedelta(days=10))
        .not_valid_after(end)
        .sign(key, hashes.SHA256())
    )
    form = serialization.PrivateFormat.PKCS8
    pem = key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption())
    return made.public_bytes(serialization.Encoding.PEM), pem


def test_an_expired_certificate_is_told_before_anything_is_sent() -> None:
    for days, words in (
        (-1, "expired on .*: get a new kubeconfig"),
        (20, "not valid before .*: check this machine's clock"),
    ):
        pem, key = certificate(days)
        with pytest.raises(ConfigError, match=words):
            Client(Connection(("https://127.0.0.1:1",), certificate=pem, key=key))
    pem, key = certificate(5)
    Client(Connection(("https://127.0.0.1:1",), certificate=pem, key=key))


def event(kind: str, revision: int) -> dict[str, Any]:
    return {"type": kind, "object": {"metadata": {"name": f"p{revision}", "resourceVersion": str(revision)}}}


async def test_a_watch_goes_on_where_the_server_died_and_says_when_it_cannot() -> None:
    asked: list[str] = []

    async def handler(request: web.Request) -> web.StreamResponse:
        if request.path in ("/api", "/apis"):
            return web.json_response(DISCOVERY if request.path == "/api" else {"items": []})
        if "watch" not in request.query:
            return web.json_response({"metadata": {"resourceVersion": "7"}, "items": [event("", 5)["object"]]})
        asked.append(request.query["resourceVersion"])
        answer = web.StreamResponse()
        await answer.prepare(request)
        if len(asked) == 3:
            gone = {"kind": "Status", "code": 410, "reason": "Expired", "message": "too old"}
            await answer.write(web.json_response({"type": "ERROR", "object": gone}).body + b"\n")  # type: ignore[operator]
            return answer
        await answer.write(web.json_response(event("ADDED", 7 + len(asked))).body + b"\n")  # type: ignore[operator]
        assert request.transport is not None
        request.transport.abort()
        return answer

    app = web.Application()
    app.router.add_route("*", "/{tail:.*}", handler)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        async with Client(Connection((f"http://127.0.0.1:{runner.addresses[0][1]}",))) as client:
            seen = []
            with pytest.raises(Expired, match="changes of pods since 9 are no longer available: start a new watch"):
                async for change in client.watch("pods"):
                    seen.append(change.object.metadata.name)
    finally:
        await runner.cleanup()
    assert seen == ["p5", "p8", "p9"] and asked == ["7", "8", "9"]
