"""Turns the faults of an Ingress, a Gateway or a route into causes, including the faults that the leading master
reports.
"""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import DAEMON_SETS
from knarr.conventions.faults import Severity, ref_of
from knarr.diagnosis.inquiry import Cause, Inquiry, is_in_progress
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.route_faults import FAULTS_MAX, REPORTED, WARNING_REASONS, Fault
from knarr.kits.objects import at, title

TRAEFIK: Final = "traefik"  # the name of the built-in ingress' DaemonSet, and of its classes
_NAMESPACE: Final = "knarr-ingress"
TRAEFIK_DOWN: Final = Fault("TraefikDown", REPORTED["TraefikDown"][0])


async def reported_faults(inquiry: Inquiry, item: Object) -> list[Fault]:
    events = await inquiry.reader.events(item)
    reported = (each for each in events if each.reason in REPORTED)
    return sorted({Fault(each.reason, each.detail) for each in reported})


async def is_traefik_unready(inquiry: Inquiry) -> bool:
    """Whether the built-in ingress is known to have no ready pod."""
    daemon_set = await inquiry.reader.get(DAEMON_SETS, TRAEFIK, _NAMESPACE, optional=True)
    return bool(daemon_set) and not at(daemon_set, "status", "numberReady")


async def fault_causes(inquiry: Inquiry, item: Object, faults: Iterable[Fault]) -> list[Cause]:
    causes = []
    for fault in islice(faults, FAULTS_MAX):
        severity: Severity = "warning" if fault.reason in WARNING_REASONS else "error"
        if fault.reason == TRAEFIK_DOWN.reason:
            causes += await _traefik_causes(inquiry)
        elif fault.reason in REPORTED:
            headline, hint = REPORTED[fault.reason]
            causes.append(inquiry.cause(severity, fault.reason, f"{title(item)}: {headline}", ref_of(item), hint=hint))
            causes[-1].evidence.append(fault.text)
        else:
            text = f"{title(item)}: {fault.text}"
            causes.append(inquiry.cause(severity, fault.reason, text, ref_of(item), hint=fault.hint))
    return causes


async def _traefik_causes(inquiry: Inquiry) -> list[Cause]:
    where = ref_to(DAEMON_SETS, TRAEFIK, _NAMESPACE)
    daemon_set = await inquiry.reader.get(DAEMON_SETS, TRAEFIK, _NAMESPACE, optional=True)
    reason = TRAEFIK_DOWN.reason
    text, hint = REPORTED[reason]
    if daemon_set is None:
        return [inquiry.cause("error", reason, text, where, hint=hint)]
    if not daemon_set:
        hint = "if it is not back in a minute, run on a master: sudo knarr ingress enable"
        cause = inquiry.cause("error", reason, text, where, f"its DaemonSet {TRAEFIK} does not exist", hint=hint)
        cause.set_missing(DAEMON_SETS, TRAEFIK, _NAMESPACE)
        return [cause]
    if at(daemon_set, "status", "numberReady"):  # Traefik is ready, so the Event is outdated or forged.
        return []
    verdict = await inquiry.check(daemon_set)
    evidence = f"{title(daemon_set)}: {verdict.summary}"
    severity: Severity = "progressing" if is_in_progress(verdict.causes) else "error"
    return [inquiry.cause(severity, reason, text, where, evidence), *verdict.causes]
