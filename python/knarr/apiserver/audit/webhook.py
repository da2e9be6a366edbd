"""Posts audit events to a webhook, as an audit.k8s.io/v1 EventList."""

from typing import Final
from urllib.parse import urlsplit

from knarr.apiserver.audit.backend import EventsRejected
from knarr.client.audit_files import read_webhook, webhook_client
from knarr.client.errors import ApiError, ConnectionFailed

_TIMEOUT_SECONDS: Final = 30.0
_HEAD: Final = b'{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":['
#: These codes reject the events themselves. Retrying them would block all later events.
_REJECTIONS: Final = (400, 413, 422)


class Webhook:
    """An audit sink that posts events. `kubeconfig` is the result of `read_webhook` for `file`."""

    linger_seconds = 1.0

    def __init__(self, kubeconfig: str, file: str = "") -> None:
        self._kubeconfig, self._file = kubeconfig, file
        self._transport, self.destination = webhook_client(kubeconfig)
        self._path = urlsplit(self.destination).path or "/"

    def write(self, lines: bytes) -> int:
        body = b"".join((_HEAD, lines[:-1].replace(b"\n", b","), b"]}"))
        try:
            self._transport.request(None, "POST", self._path, body, timeout=_TIMEOUT_SECONDS, form="success")
        except ConnectionFailed as error:
            self._reload_credentials()
            raise OSError(error.message) from None
        except ApiError as error:
            self._reload_credentials()
            problem = f"the response has the status code {error.code}"
            raise (EventsRejected if error.code in _REJECTIONS else OSError)(problem) from None
        return len(lines)

    def _reload_credentials(self) -> None:
        """Load a renewed certificate, CA or token for the next attempts. Changing the destination needs a restart."""
        try:
            kubeconfig = read_webhook(self._file) if self._file else self._kubeconfig
        except ValueError:
            return  # `knarr status` reports the broken file
        if kubeconfig != self._kubeconfig:
            transport, destination = webhook_client(kubeconfig)
            if destination == self.destination:
                self._kubeconfig, self._transport = kubeconfig, transport
