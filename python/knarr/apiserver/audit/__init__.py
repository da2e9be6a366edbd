"""The backends of the audit log. The core writes the events into a queue for each one, and a thread delivers them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from knarr import _core
from knarr.apiserver.audit.backend import Backend
from knarr.apiserver.audit.log_file import LogFile

if TYPE_CHECKING:
    from knarr.apiserver.server import ApiServer


@dataclass(frozen=True, slots=True)
class AuditOptions:
    """policy, webhook: what the readers of `knarr.client.audit_files` return."""

    policy: str
    log: LogFile | None = None
    webhook: str = field(default="", repr=False)


def start(server: ApiServer, options: AuditOptions) -> list[Backend]:
    """Audit the server's requests from now on."""
    backends = [] if options.log is None else [Backend("log", options.log)]
    if options.webhook:
        from knarr.apiserver.audit.webhook import Webhook  # loads the HTTP client

        backends.append(Backend("webhook", Webhook(options.webhook)))
    _core.start_audit(server.gateway, server.machinery, options.policy.encode(), [each.queue for each in backends])
    for backend in backends:
        backend.start()
    return backends
