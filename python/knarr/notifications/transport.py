"""Sends an HTTP request, or runs a command, within a time limit. Errors never quote a URL or a receiver's response."""

import base64
import os
import signal
import subprocess
import threading
import urllib.request
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Final, NamedTuple
from urllib.error import URLError
from urllib.parse import SplitResult, unquote_to_bytes, urlsplit

from knarr.client.kubeconfig import proxy_of_environment
from knarr.kits.build_stamp import BUILD
from knarr.kits.crypto.tls import client_context
from knarr.logs.http import describe_failure
from knarr.notifications.formats import Body
from knarr.settings.notify_settings import service_of

REQUEST_SECONDS_MAX = 10.0
COMMAND_SECONDS_MAX = 30.0
_RESPONSE_BYTES_MAX: Final = 1024


class DeliveryError(Exception):
    """A failed delivery. The error's text may be shown and logged."""


class ReceiverGone(DeliveryError):
    """The service says that the receiver no longer exists, so further attempts should be rare."""


class Response(NamedTuple):
    code: int
    start: bytes  # the first bytes of the body


def within[T](seconds: float, work: Callable[[], T]) -> T:
    """Run `work` in a thread with a time limit, and return its result.

    Raises TimeoutError. The thread then keeps running until this short-lived process ends.
    """
    result: Future[T] = Future()

    def run() -> None:
        try:
            result.set_result(work())
        except BaseException as error:  # noqa: BLE001 - the caller gets the error
            result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return result.result(seconds)


def request(method: str, url: SplitResult, body: Body | None = None) -> Response:
    """Send one request.

    A redirect is not followed: it would drop the body, or send it to another server. Raises DeliveryError.
    """
    return _reach(url, lambda: _request(method, url, body))


def connect(url: SplitResult) -> None:
    """Connect and check the server's certificate, but send no request. Raises DeliveryError."""
    _reach(url, lambda: _connect(url))


def _reach[T](url: SplitResult, exchange: Callable[[], T]) -> T:
    try:
        return within(REQUEST_SECONDS_MAX, exchange)
    except (OSError, HTTPException, ValueError) as error:
        cause = error.reason if isinstance(error, URLError) and isinstance(error.reason, OSError) else error
        why = describe_failure(cause).replace(f"'{url.hostname}'", "its name")
        if str(cause).startswith("Tunnel connection failed"):  # http.client's message for a failed CONNECT
            why = "the proxy refuses the connection"
        elif proxy_of_environment(url.geturl()):
            why += " (through the proxy)"
        raise DeliveryError(why) from None


def _connect(url: SplitResult) -> None:
    address = url.netloc.rpartition("@")[2]
    proxy_login, _, proxy = urlsplit(proxy_of_environment(url.geturl())).netloc.rpartition("@")
    if url.scheme == "https":
        connection: HTTPConnection = HTTPSConnection(proxy or address, context=client_context())
        if proxy:
            connection.set_tunnel(address, headers={"Proxy-Authorization": _basic(proxy_login)} if proxy_login else {})
    else:
        connection = HTTPConnection(proxy or address)
    connection.timeout = REQUEST_SECONDS_MAX
    with closing(connection):
        connection.connect()


def _basic(login: str) -> str:
    """The header's value for the `USER:PASSWORD` of a URL."""
    pair = unquote_to_bytes(login if ":" in login else f"{login}:")
    return f"Basic {base64.b64encode(pair).decode()}"


def _request(method: str, url: SplitResult, body: Body | None) -> Response:
    # Discord requires this form.
    agent = f"DiscordBot (knarr, {BUILD.version})" if service_of(url) == "discord" else "knarr"
    headers = {"User-Agent": agent, **({"Content-Type": body.content_type} if body else {})}
    login, _, address = url.netloc.rpartition("@")
    if login:
        headers["Authorization"] = _basic(login)
    target = url._replace(netloc=address).geturl()
    proxy = proxy_of_environment(target)
    opener = urllib.request.OpenerDirector()  # This opener has no handlers for redirects and error codes.
    opener.add_handler(urllib.request.ProxyHandler({url.scheme: proxy} if proxy else {}))
    opener.add_handler(urllib.request.UnknownHandler())
    opener.add_handler(urllib.request.HTTPHandler())
    if "https:" in (target[:6], proxy[:6]):  # Loading the host's CAs is slow.
        opener.add_handler(urllib.request.HTTPSHandler(context=client_context()))
    prepared = urllib.request.Request(target, body.data if body else None, headers, method=method)
    with opener.open(prepared, timeout=REQUEST_SECONDS_MAX) as response:
        return Response(response.status, response.read(_RESPONSE_BYTES_MAX))


def run_command(words: Sequence[str], text: bytes, shows_errors: bool) -> None:
    """Run a command with `text` as its input. Raises DeliveryError.

    The command's output is discarded, because it may repeat a secret. With `shows_errors`, its stderr is shown.
    """
    errors = None if shows_errors else subprocess.DEVNULL
    try:
        child = subprocess.Popen(
            words, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=errors, cwd="/", start_new_session=True
        )
    except OSError as cause:
        raise DeliveryError(f"it cannot start: {cause.strerror}") from None
    try:
        child.communicate(text, timeout=COMMAND_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        raise DeliveryError(f"it did not end within {COMMAND_SECONDS_MAX:.0f} s") from None
    finally:
        if child.returncode is None:
            with suppress(OSError, subprocess.TimeoutExpired):
                os.killpg(child.pid, signal.SIGKILL)
                child.wait(1)
    if (code := child.returncode) != 0:
        raise DeliveryError(f"it was killed by signal {-code}" if code < 0 else f"it ended with exit code {code}")
