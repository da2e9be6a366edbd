"""Goal: `why` names a webhook that a master cannot call. Method: objects from memory, and a TLS server on loopback."""

import json
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest
from knarr.apiserver.routes.webhook_trial import get_webhook_trial, try_endpoints
from knarr.errors import StatusError

from tests.unit.diagnosis.fake_api import FakeApi, ago, stored, verdicts
from tests.unit.diagnosis.test_certificates import KEY_PEM, certificate

HOST = "hook.team.svc"


class Master(FakeApi):
    def __init__(self, error, created=None, **fields):
        webhook = {"clientConfig": {"url": "https://hook.test"}, "rules": [{}], **fields}
        metadata = {"creationTimestamp": created} if created else None
        webhooks = [webhook | {"name": name} for name in "ab"]
        super().__init__([stored("ValidatingWebhookConfiguration", "hook", metadata=metadata, webhooks=webhooks)])
        self.error, self.trials = error, 0

    async def request(self, method, path, params=None, **options):
        if path.endswith("webhook-trial") and self.error is not None:
            self.trials += 1
            return json.dumps({"error": self.error})
        return await super().request(method, path, params, **options)


@pytest.mark.parametrize(
    ("error", "fields", "expected"),
    [
        ("x509", {}, ["error WebhookDown"]),
        ("x509", {"failurePolicy": "Ignore"}, ["warning WebhookDown"]),
        ("x509", {"rules": []}, []),
        ("", {}, []),
        (None, {}, []),  # The master lacks the route.
    ],
)
def test_a_failed_trial_is_an_error_if_requests_depend_on_the_webhook(error, fields, expected):
    master = Master(error, **fields)
    assert verdicts(master.why()) == expected * 2
    assert master.trials <= 1


def test_a_new_webhook_may_still_get_its_ca():
    assert set(verdicts(Master("x509", created=ago(-3600)).why())) == {"progressing WebhookDown"}


def test_only_an_administrator_may_make_a_master_connect():
    request = SimpleNamespace(user=SimpleNamespace(name="ann", groups=["system:authenticated"]))
    with pytest.raises(StatusError, match="system:masters"):
        get_webhook_trial(None, request)


@pytest.fixture
def serve(tmp_path):
    with HTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler) as server:

        def start(pem):
            (tmp_path / "pair").write_text(pem + KEY_PEM)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(tmp_path / "pair")
            server.socket = context.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
            return server.server_address

        yield start
        server.shutdown()


@pytest.mark.parametrize(
    ("end", "host", "is_trusted", "expected"),
    [(9, HOST, False, "by the caBundle"), (-1, HOST, True, "expired"), (9, "other", True, "not valid for")],
)
def test_a_certificate_that_real_calls_reject_fails_the_trial(serve, end, host, is_trusted, expected):
    pem = certificate(-9, end, hosts=[host])
    ca = pem if is_trusted else certificate(-9, 9, "other", "other")
    assert expected in try_endpoints(HOST, ca.encode(), [serve(pem)])


def test_any_response_of_one_endpoint_passes_the_trial(serve):
    pem = certificate(-9, 9, hosts=[HOST])
    address = serve(pem)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert try_endpoints(HOST, pem.encode(), [closed.getsockname(), address]) == ""
        assert "cannot connect" in try_endpoints(HOST, pem.encode(), [closed.getsockname()])
