"""The backends of the audit log. The core writes the events into a queue for each one, and a thread delivers them."""

from dataclasses import dataclass, field
from pathlib import Path

from knarr import _core
from knarr.apiserver.audit.backend import Backend
from knarr.apiserver.audit.log_file import LogFile
from knarr.apiserver.registry import Registry
lazy from knarr.apiserver.audit.webhook import Webhook  # loads the HTTP client


@dataclass(frozen=True, slots=True)
class AuditOptions:
    """The audit settings. `policy` and `webhook` are JSON from the readers in `knarr.client.audit_files`."""

    policy: str
    log: LogFile | None = None
    webhook: str = field(default="", repr=False)
    webhook_file: str = ""  # where `webhook` was read from
    state_dir: Path | None = None  # for the files by which a start finds the events that a crash has lost


def start(registry: Registry, options: AuditOptions) -> list[Backend]:
    """Audit the server's requests from now on."""
    backends = [] if options.log is None else [Backend("log", options.log, options.state_dir)]
    if options.webhook:
        backends.append(Backend("webhook", Webhook(options.webhook, options.webhook_file), options.state_dir))
    queues = [each.queue for each in backends]
    _core.start_audit(registry.gateway, registry.machinery, options.policy.encode(), queues)
    for backend in backends:
        backend.start()
    return backends
