"""The receivers of messages and of the heartbeat, and what their responses mean. All raise DeliveryError."""

from http import HTTPStatus
from typing import Final, Protocol
from urllib.parse import urlsplit

from knarr.cluster.config import Config
from knarr.notifications import formats, transport
from knarr.notifications.ledger import Message
from knarr.notifications.transport import DeliveryError, ReceiverGone, Response
from knarr.settings import notify_settings
from knarr.status.delivery_status import COMMAND, URL

#: healthchecks.io responds with 200 to pings that it ignores. Source: its "Pinging API".
_IGNORED_PINGS: Final = {
    b"OK (not found)": "the service has no such check",
    b"OK (rate limited)": "the service gets too many pings for this check",
}


class Receiver(Protocol):
    def send(self, message: Message) -> None: ...

    def probe(self) -> None:
        """Test the receiver as far as is possible without sending a message."""


class UrlReceiver:
    def __init__(self, url: str) -> None:
        self._url = urlsplit(url)
        self._service = notify_settings.service_of(self._url)

    def send(self, message: Message) -> None:
        url = self._url
        if self._service == "discord":  # Without `wait`, Discord does not say that it has dropped a message.
            others = [each for each in url.query.split("&") if each and not each.startswith("wait=")]
            url = url._replace(query="&".join([*others, "wait=true"]))
        self._require_success(transport.request("POST", url, formats.encode(message, self._service)))

    def probe(self) -> None:
        if self._service != "discord":  # Many receivers act on a request of any method.
            transport.connect(self._url)
            return
        response = transport.request("GET", self._url)  # Discord describes the webhook.
        if response.code != HTTPStatus.TOO_MANY_REQUESTS:
            self._require_success(response)

    def _require_success(self, response: Response) -> None:
        # Discord blocks clients that keep calling a webhook after such a response. Source: its page on rate limits.
        if self._service == "discord" and response.code in (HTTPStatus.UNAUTHORIZED, HTTPStatus.NOT_FOUND):
            raise ReceiverGone(_describe(response.code))
        _require_success(response)


class CommandReceiver:
    def __init__(self, command: str, shows_errors: bool) -> None:
        self._command = command
        self._shows_errors = shows_errors

    def send(self, message: Message) -> None:
        words = notify_settings.parse_command(self._command)
        transport.run_command(words, formats.encode(message, "text").data, self._shows_errors)

    def probe(self) -> None:
        if notify_settings.find_program(self._command) is None:
            raise DeliveryError("its program is not there, or not executable")


def receivers_of(config: Config, shows_errors: bool = False) -> dict[str, Receiver]:
    """The receivers of messages, by setting. shows_errors: a command may write to this process's standard error."""
    receivers: dict[str, Receiver] = {}
    if config.notify_url:
        receivers[URL] = UrlReceiver(config.notify_url)
    if config.notify_command:
        receivers[COMMAND] = CommandReceiver(config.notify_command, shows_errors)
    return receivers


def send_heartbeat(url: str) -> None:
    response = transport.request("GET", urlsplit(url))
    _require_success(response)
    if why := _IGNORED_PINGS.get(response.start.strip()):
        raise DeliveryError(why)


def _require_success(response: Response) -> None:
    if response.code // 100 != 2:
        raise DeliveryError(_describe(response.code))


def _describe(code: int) -> str:
    if code // 100 == 3:
        return f"it redirects with {code}, and knarr needs the final URL"
    phrase = next((f" {each.phrase}" for each in HTTPStatus if each == code), "")
    return f"it responds with {code}{phrase}"
