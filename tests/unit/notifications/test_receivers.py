"""Goal: requests and commands are bounded, and their errors say what is wrong without a secret. Method: receivers on
loopback, and real commands."""

import base64
import re
import socket
import ssl
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from knarr.cluster.supervision.systemd_unit import PROXY_VARIABLES
from knarr.kits.system.process import Process
from knarr.notifications import transport
from knarr.notifications.ledger import Message
from knarr.notifications.receivers import CommandReceiver, UrlReceiver, send_heartbeat
from knarr.notifications.transport import DeliveryError, Response

from tests.support.message_receiver import MessageReceiver, receiving_messages
from tests.support.polling import eventually

MESSAGE = Message("the title $(false)", "now")


@pytest.fixture(autouse=True)
def _no_proxy(monkeypatch) -> None:
    for name in PROXY_VARIABLES:
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def receiver() -> Iterator[MessageReceiver]:
    with receiving_messages() as running:
        yield running


def error_of(action: Callable[..., None], *arguments: object) -> str:
    with pytest.raises(DeliveryError) as raised:
        action(*arguments)
    assert "s3cret" not in str(raised.value)
    return str(raised.value)


def test_a_login_in_the_url_becomes_a_header(receiver) -> None:
    UrlReceiver(f"http://:tk%2Fs3cret@{receiver.address}/topic?priority=4").send(MESSAGE)
    [request] = receiver.requests
    assert (request.method, request.path) == ("POST", "/topic?priority=4")
    assert request.headers["authorization"] == f"Basic {base64.b64encode(b':tk/s3cret').decode()}"
    assert request.body.startswith(MESSAGE.title)


@pytest.mark.parametrize(
    ("code", "error"), [(302, "it redirects with 302"), (404, "404 Not Found"), (429, "429 Too Many"), (599, "599")]
)
def test_only_a_success_counts_as_delivered(receiver, code, error) -> None:
    receiver.code, receiver.body = code, b"no topic s3cret"
    assert error in error_of(UrlReceiver(f"http://{receiver.address}/s3cret").send, MESSAGE)
    assert len(receiver.requests) == 1


def test_a_probe_sends_no_request(receiver) -> None:
    url = UrlReceiver(f"http://user:s3cret@{receiver.address}/s3cret")
    url.probe()
    url.send(MESSAGE)
    assert [each.method for each in receiver.requests] == ["POST"]


def test_a_probe_finds_a_closed_port_and_a_server_without_tls(receiver) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        closed = UrlReceiver(f"http://127.0.0.1:{listener.getsockname()[1]}/s3cret")
        assert error_of(closed.probe) == "connection refused"
    assert error_of(UrlReceiver(f"https://{receiver.address}/s3cret").probe)


def test_a_probe_goes_through_the_proxy(receiver, monkeypatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", f"http://user:s3cret@{receiver.address}")
    receiver.code = 403
    assert error_of(UrlReceiver("https://receiver.invalid/s3cret").probe) == "the proxy refuses the connection"
    [request] = receiver.requests
    assert (request.method, request.path) == ("CONNECT", "receiver.invalid:443")
    assert request.headers["proxy-authorization"] == f"Basic {base64.b64encode(b'user:s3cret').decode()}"


def test_discord_gets_the_user_agent_that_it_requires(receiver, monkeypatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", f"http://{receiver.address}")
    UrlReceiver("http://discord.com/api/webhooks/1/s3cret").send(MESSAGE)
    assert re.fullmatch(r"DiscordBot \(\S+, [\d.]+\)", receiver.requests[0].headers["user-agent"])


def test_discord_must_confirm_a_message_and_describe_its_webhook(monkeypatch) -> None:
    sent = []
    monkeypatch.setattr(transport, "request", lambda *request: sent.append(request[:2]) or Response(404, b""))
    discord = UrlReceiver("https://discord.com/api/webhooks/1/s3cret?thread_id=2&wait=false")
    assert error_of(discord.send, MESSAGE) == error_of(discord.probe) == "it responds with 404 Not Found"
    assert [method for method, _ in sent] == ["POST", "GET"]
    with pytest.raises(transport.ReceiverGone):
        discord.probe()
    assert sent[0][1].query == "thread_id=2&wait=true"


@pytest.mark.parametrize(("body", "error"), [(b"OK (not found)", "no such check"), (b"OK (rate limited)", "too many")])
def test_a_ping_that_healthchecks_ignores_has_failed(receiver, body, error) -> None:
    receiver.body = body
    assert error in error_of(send_heartbeat, f"http://{receiver.address}/s3cret")


def test_a_receiver_that_is_closed_or_silent_fails(monkeypatch) -> None:
    monkeypatch.setattr(transport, "REQUEST_SECONDS_MAX", 0.2)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/s3cret"
        assert error_of(send_heartbeat, url) == "connection refused"
        listener.listen()
        assert error_of(send_heartbeat, url) == "it did not respond in time"


def test_other_hosts_are_reached_through_the_proxy(receiver, monkeypatch) -> None:
    for name in ("HTTP_PROXY", "HTTPS_PROXY"):
        monkeypatch.setenv(name, f"http://user:s3cret@{receiver.address}")
    send_heartbeat("http://receiver.invalid/ping")
    send_heartbeat(f"http://{receiver.address}/ping")
    receiver.code = 403
    assert error_of(send_heartbeat, "https://receiver.invalid/s3cret") == "the proxy refuses the connection"
    assert [each.path for each in receiver.requests] == [
        "http://receiver.invalid/ping",
        "/ping",
        "receiver.invalid:443",
    ]
    assert [bool(each.headers["proxy-authorization"]) for each in receiver.requests] == [True, False, True]


def test_a_private_ca_must_be_trusted(tmp_path: Path, monkeypatch) -> None:
    certificate, key = tmp_path / "crt", tmp_path / "key"
    words = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "ed25519",
        "-nodes",
        "-subj",
        "/CN=test",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
    ]
    subprocess.run([*words, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with receiving_messages(context) as receiver:
        url = f"https://{receiver.address}/s3cret"
        assert error_of(send_heartbeat, url).startswith("its certificate is not valid")
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        send_heartbeat(url)
        assert len(receiver.requests) == 1


def test_a_command_gets_the_text_on_its_input(tmp_path: Path) -> None:
    CommandReceiver(f"tee '{tmp_path}/the message'", shows_errors=False).send(MESSAGE)
    assert (tmp_path / "the message").read_text().startswith(MESSAGE.title)


def test_the_output_of_a_failing_command_is_dropped(capfd) -> None:
    command = CommandReceiver("sh -c 'echo s3cret; echo s3cret >&2; exit 3'", shows_errors=False)
    assert error_of(command.send, MESSAGE) == "it ended with exit code 3"
    assert capfd.readouterr() == ("", "")


def test_a_missing_program_is_found_without_a_message() -> None:
    command = CommandReceiver("/nowhere/s3cret", shows_errors=False)
    assert "is not there" in error_of(command.probe)
    assert "cannot start" in error_of(command.send, MESSAGE)


def test_a_hanging_command_is_killed_with_its_children(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(transport, "COMMAND_SECONDS_MAX", 1.0)
    command = CommandReceiver(f"sh -c 'sleep 100 & echo $! > {tmp_path}/pid; wait'", shows_errors=False)
    assert "did not end" in error_of(command.send, MESSAGE)
    eventually(lambda: Process.of(int((tmp_path / "pid").read_text())) is None)
