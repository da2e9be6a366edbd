"""The backends of the audit log in `knarr status`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from knarr.cluster.config import Config
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.status.reads import find

if TYPE_CHECKING:
    from knarr.cluster.api.documents import AuditBackend

AUDIT_FAILING: Final = FaultType("AuditFailing")
_HINTS: Final = {"log": "free some space there, or correct its permissions", "webhook": "check that server"}


def backends(config: Config) -> list[AuditBackend]:
    """The state of this master's backends."""
    return list(find(config, "/knarr/v1/audit").get("backends", ())) if config.audit_policy_file else []


def lines(states: list[AuditBackend]) -> list[str]:
    def line(each: AuditBackend) -> str:
        failing = f": {each['error']}" if each["error"] else ""
        counts = f"{each['events']} events, {each['lost']} lost"
        if gap := each.get("gapBeforeStart"):
            counts += f", and a gap from {gap['since'][:19]}Z to {gap['until'][:19]}Z"
        return f"audit       {each['destination']} ({counts}){failing}"

    return [line(each) for each in states]


def faults(states: list[AuditBackend], host: ObjectRef) -> Iterator[Finding]:
    for each in states:
        if each["error"]:
            message = f"audit events cannot be delivered to {each['destination']}: {each['error']}"
            hint = f"{_HINTS[each['name']]}; events are lost once their queue is full"
            yield AUDIT_FAILING.finding(host, message, hint, fields={"backend": each["name"]})
