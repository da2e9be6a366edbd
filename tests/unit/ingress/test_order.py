"""Goal: an order answers the pending HTTP challenges, reports the server's reasons, and leaves no process behind.
Method: a fake session of the library `acme`, and a fake child process."""

import asyncio
import io
import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from acme import challenges, errors, messages
from knarr.cluster.refusal import Refusal
from knarr.ingress import acme_client, issuer
from knarr.ingress.settings import IngressSettings
from knarr.kits.crypto.certificates import make_key, pem_of_key

from tests.support.jumping_clock import on_jumping_clock


def challenge(kind, status, **rest):
    return messages.ChallengeBody(chall=kind(token=b"t" * 16), status=status, **rest)


def authorization(*offered):
    return SimpleNamespace(body=SimpleNamespace(challenges=offered, identifier=SimpleNamespace(value="a.b")))


@pytest.fixture
def server(monkeypatch):
    class Session:
        offered = (
            challenge(challenges.DNS01, messages.STATUS_PENDING),
            challenge(challenges.HTTP01, messages.STATUS_VALID),
            challenge(challenges.HTTP01, messages.STATUS_PENDING),
        )
        answered = email = error = ca = None

        def __init__(self, _directory, network):
            self.net = network

        @staticmethod
        def get_directory(_url, network):
            Session.ca = Path(network.verify_ssl).read_text()

        def new_account(self, account):
            Session.email = account.emails
            raise errors.ConflictError("https://ca.invalid/account")

        def new_order(self, _request):
            assert self.net.account.uri == "https://ca.invalid/account"
            return SimpleNamespace(authorizations=[authorization(*self.offered)])

        def answer_challenge(self, offered, _response):
            Session.answered = [*(self.answered or ()), offered]

        def poll_and_finalize(self, _order):
            if self.error:
                raise self.error
            return SimpleNamespace(fullchain_pem="chain")

    settings = {"acme_email": "a@b", "acme_server": "https://ca.invalid", "acme_ca": "PEM"}
    order = {"settings": settings, "account": pem_of_key(make_key()).decode(), "hosts": ["a.b"]}
    monkeypatch.setattr(acme_client.client, "ClientV2", Session)
    monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps(order)))
    return Session


def test_an_order_with_an_existing_account(server, capsys):
    acme_client.main()
    printed = json.loads(capsys.readouterr().out)
    assert printed["tls.crt"] == "chain" and "PRIVATE KEY" in printed["tls.key"]
    assert (server.answered, server.email, server.ca) == ([server.offered[2]], ("a@b",), "PEM")


def test_the_challenge_that_failed_is_named(server):
    failed = challenge(challenges.HTTP01, messages.STATUS_INVALID, error=messages.Error(detail="got\n404"))
    server.error = errors.ValidationError([authorization(server.offered[0], failed)])
    with pytest.raises(SystemExit, match=r"^https://ca.invalid: a.b must lead to port 80 of this cluster: got 404$"):
        acme_client.main()


def test_an_error_without_a_text_is_named_by_its_class(server):
    server.error = errors.TimeoutError()
    with pytest.raises(SystemExit, match=r": TimeoutError$"):
        acme_client.main()


@pytest.mark.parametrize(
    ("seconds", "code", "error", "said"),
    [(1, 0, b"", ""), (1, 1, b"warning\nno DNS\n", "^no DNS$"), (1, -9, b"", "was killed"), (999, 0, b"", "in 180 s")],
)
@on_jumping_clock
async def test_the_process_of_an_order(monkeypatch, seconds, code, error, said):
    class Child:
        returncode = None
        is_killed = False

        async def communicate(self, order):
            await asyncio.sleep(seconds)
            self.returncode = code
            return order, error

        def kill(self):
            self.is_killed = True

        async def wait(self):
            self.returncode = -9

    child = Child()
    monkeypatch.setattr(asyncio, "create_subprocess_exec", lambda *_, **__: asyncio.sleep(0, child))
    order = issuer.run_order(IngressSettings(), "key", ["a.b"])
    if said:
        with pytest.raises(Refusal, match=said):
            await order
    else:
        assert (await order)["hosts"] == ["a.b"]
    assert child.is_killed == (seconds > 180) and child.returncode is not None
