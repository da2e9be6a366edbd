"""`knarr notify test`: sends a message to each receiver, and requests the heartbeat."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from knarr.cluster.api.admin_client import require_master
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision.processes import supervisor_of
from knarr.kits.text.timestamps import format_time
from knarr.notifications.ledger import Message
from knarr.notifications.receivers import receivers_of, send_heartbeat
from knarr.notifications.transport import DeliveryError
from knarr.status.delivery_status import HEARTBEAT


def try_receivers(config: Config) -> Iterator[tuple[str, str]]:
    """Each setting with its error, or with "" if it works. Raises Refusal if none is set."""
    require_master(config)
    if not config.notifies:
        hint = "set notify-url, notify-command or heartbeat-url, and restart knarr on this host"
        raise Refusal("this master has no receiver of notifications", hint)
    message = Message(f"knarr on {config.node_name}: this is a test", format_time(time.time()))
    for setting, receiver in receivers_of(config, shows_errors=True).items():
        yield setting, _error_of(partial(receiver.send, message))
    if config.heartbeat_url:
        yield HEARTBEAT, _error_of(partial(send_heartbeat, config.heartbeat_url))


def adopt_supervisor_environment(config: Config) -> None:
    """Use the proxies, CAs and PATH that real messages get. Under systemd they differ from those of a shell."""
    if (supervisor := supervisor_of(config)) is None:
        return
    with suppress(OSError):  # The supervisor has just ended.
        entries = [each.partition(b"=") for each in Path(f"/proc/{supervisor.pid}/environ").read_bytes().split(b"\0")]
        os.environb.clear()
        os.environb.update({name: value for name, _, value in entries if name})


def _error_of(action: Callable[[], None]) -> str:
    try:
        action()
    except DeliveryError as error:
        return str(error)
    return ""
