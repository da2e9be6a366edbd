"""The backends of the audit log in `knarr status`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from knarr.cluster.api.admin_client import get
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal

if TYPE_CHECKING:
    from knarr.cluster.api.documents import AuditBackend

_HINTS: Final = {"log": "free some space there, or correct its permissions", "webhook": "check that server"}


def backends(config: Config) -> list[AuditBackend]:
    """The state of this master's backends; empty if its server does not respond."""
    response = get(config, "/knarr/v1/audit") if config.audit_policy_file else None
    return list(json.loads(response)["backends"]) if response else []


def lines(states: list[AuditBackend]) -> list[str]:
    def line(each: AuditBackend) -> str:
        failing = f": {each['error']}" if each["error"] else ""
        return f"audit       {each['destination']} ({each['events']} events, {each['lost']} lost){failing}"

    return [line(each) for each in states]


def problem(states: list[AuditBackend]) -> Refusal | None:
    for each in states:
        if each["error"]:
            message = f"audit events cannot be delivered to {each['destination']}: {each['error']}"
            return Refusal(message, f"{_HINTS[each['name']]}; events are lost once their queue is full")
    return None
