"""Decides what the owner is told. One real fault is one incident, with one message at its start and one at its end."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from knarr.conventions.faults import by_turns
from knarr.kits.text.wording import format_count, format_names
from knarr.notifications.faults import NO_MAJORITY, NOT_CHECKED, Fault, Sighting, accompanies, continues
from knarr.notifications.ledger import Incident, Ledger, Message, enqueue, new_id
from knarr.notifications.watch import Watch

REMINDER_SECONDS: Final = 24 * 3600.0
ONSET_SECONDS: Final = 300.0  # Faults with a common cause appear within this time.
# The report of an incident's end is delayed by up to this long, so that one message can cover other ending incidents.
END_DELAY_SECONDS_MAX: Final = 35.0
ENTRIES_MAX: Final = 30  # The most entries in a message. No service has room for more.
WORKLOADS_MAX: Final = 100  # the most workloads per fault


class Sender(NamedTuple):
    """The sender of a notification.

    host: the host's name. author: unique to this run of its supervisor. time: the current time, as display text.
    """

    host: str
    author: str
    time: str


def step(ledger: Ledger, watch: Watch, sighting: Sighting, sender: Sender) -> Ledger:
    """The ledger after a check, with at most one more message. The watch must have observed this sighting."""
    incidents = list(ledger.incidents)
    known = len(incidents)
    shown = {each.track for each in sighting.lasting}
    for fault in sorted(_without_repeats(sighting.lasting), key=_causes_first):
        if fault == NOT_CHECKED and _explain_gaps(incidents, watch, sighting):
            continue
        index = _find_incident(incidents, fault, shown)
        if index is not None:
            incidents[index] = _with_fault(incidents[index], fault, is_named=index >= known)
        elif watch.is_confirmed(fault) and not (fault.is_absence and _lacks_majority(incidents)):
            ledger, incident_id = new_id(ledger, sender.author)
            incidents.append(Incident(incident_id, (fault.key,), (fault,)))
    if not sighting.gaps:
        incidents = [_bump_revision_if_changed(each, replace(each, explains_gaps=False)) for each in incidents]
    begun, over = incidents[known:], _incidents_due_to_end(incidents[:known], watch)
    older = [_without_ended_faults(each, watch) for each in incidents[:known] if each.id not in over]
    is_reminding = any(each.age - each.reminded_at >= REMINDER_SECONDS for each in older)
    if is_reminding:
        older = [replace(each, reminded_at=each.age) for each in older]
    ledger = replace(ledger, incidents=(*older, *begun))
    message = _compose_message(begun, list(over.values()), older if is_reminding else [], sender)
    return ledger if message is None else enqueue(ledger, message, sender.author)


def is_deciding(ledger: Ledger, watch: Watch, sighting: Sighting) -> bool:
    """Whether an early check would help: it could confirm a new, perhaps intermittent fault, or the end of a fault."""
    reported = {each.track for each in ledger.faults}
    if any(each.track not in reported and not watch.is_confirmed(each) for each in sighting.lasting):
        return True
    return any(each.is_counting if key in reported else each.gone == 0 for key, each in watch.tracks.items())


def _without_repeats(faults: Sequence[Fault]) -> list[Fault]:
    return list({each.key: each for each in reversed(faults)}.values())


def _causes_first(fault: Fault) -> tuple[bool, bool, bool, bool, str]:
    return fault == NOT_CHECKED, fault.reason != NO_MAJORITY, not fault.is_absence, bool(fault.explained_by), fault.key


def _lacks_majority(incidents: Sequence[Incident]) -> bool:
    """Whether an incident reports that the masters have lost their majority.

    While it does, absent hosts are not reported. They are reported if they are still absent when the majority is back.
    """
    return any(each.reason == NO_MAJORITY for incident in incidents for each in incident.faults)


def _find_incident(incidents: Sequence[Incident], fault: Fault, shown: set[str]) -> int | None:
    for index, incident in enumerate(incidents):
        if any(each.track == fault.track for each in incident.faults):
            return index
    for index, incident in enumerate(incidents):
        for each in incident.faults:
            if continues(fault, each, is_replaced=each.track not in shown):
                return index
            if incident.age < ONSET_SECONDS and accompanies(fault, each):
                return index
    return None


def _with_fault(incident: Incident, fault: Fault, *, is_named: bool) -> Incident:
    """Add a fault to an incident. If the incident already has the fault, add only the newly affected workloads.

    The fault keeps its first hint. Otherwise a hint that names a pod would change with every new pod.
    """
    faults = {each.key: each for each in incident.faults}
    before = faults.get(fault.key, fault)
    workloads = tuple(dict.fromkeys((*before.workloads, *fault.workloads)))[:WORKLOADS_MAX]
    faults[fault.key] = replace(before, workloads=workloads)
    named = (*incident.named, fault.key) if is_named else incident.named
    return _bump_revision_if_changed(incident, replace(incident, faults=tuple(faults.values()), named=named))


def _bump_revision_if_changed(before: Incident, after: Incident) -> Incident:
    return before if after == before else replace(after, revision=before.revision + 1)


def _explain_gaps(incidents: list[Incident], watch: Watch, sighting: Sighting) -> bool:
    """Whether the failed reads have a known cause, and so need no message.

    The cause is a restarting host, or an incident that began together with the failures. This function sets
    `explains_gaps` on that incident.
    """
    if any(NOT_CHECKED in each.faults for each in incidents):
        return False
    gap_seconds = watch.tracks[NOT_CHECKED.track].age
    if not any(each.explains_gaps for each in incidents):
        for index, incident in enumerate(incidents):
            if abs(incident.age - gap_seconds) < ONSET_SECONDS:
                incidents[index] = _bump_revision_if_changed(incident, replace(incident, explains_gaps=True))
    return any(each.explains_gaps for each in incidents) or any(each.is_absence for each in sighting.progressing)


def _incidents_due_to_end(incidents: Sequence[Incident], watch: Watch) -> dict[str, Incident]:
    """The incidents whose end is due, by id."""
    waits = {}
    for incident in incidents:
        tracks = [watch.tracks[each.track] for each in incident.faults]
        if all(each.is_counting for each in tracks):
            waits[incident.id] = max((each.seconds_to_end for each in tracks), default=0.0)
    is_one_near = any(0 < each <= END_DELAY_SECONDS_MAX for each in waits.values())
    if is_one_near and min(waits.values()) > -END_DELAY_SECONDS_MAX:
        return {}
    return {each.id: each for each in incidents if waits.get(each.id, 1.0) <= 0}


def _without_ended_faults(incident: Incident, watch: Watch) -> Incident:
    """Remove the faults that are over, so that they are not taken for the cause of later faults.

    If all faults are over, they stay until the incident ends.
    """
    remaining = tuple(each for each in incident.faults if watch.tracks[each.track].seconds_to_end > 0)
    return _bump_revision_if_changed(incident, replace(incident, faults=remaining or incident.faults))


def _compose_message(
    begun: Sequence[Incident], over: Sequence[Incident], open_ones: Sequence[Incident], sender: Sender
) -> Message | None:
    entries = [(f"FAULT {_describe(each)}", each.hint) for each in _interleave_faults_by_namespace(begun)]
    entries += dict.fromkeys((f"RESOLVED {key}", "") for incident in over for key in incident.named)
    entries += dict.fromkeys((f"STILL {each.key}", "") for each in _interleave_faults_by_namespace(open_ones))
    if not entries:
        return None
    counts = (
        format_count(len(begun), "new fault") if begun else "",
        f"{format_count(len(over), 'fault')} resolved" if over else "",
        f"{format_count(len(open_ones), 'fault')} still open" if open_ones else "",
    )
    title = f"knarr on {sender.host}: {', '.join(filter(None, counts))}"
    return Message(title, sender.time, tuple(entries[:ENTRIES_MAX]), omitted=len(entries[ENTRIES_MAX:]))


def _interleave_faults_by_namespace(incidents: Sequence[Incident]) -> list[Fault]:
    return by_turns((each for incident in incidents for each in incident.faults), lambda each: each.namespace)


def _describe(fault: Fault) -> str:
    others = [each for each in fault.workloads if each != fault.subject]
    return f"{fault.key} (affects {format_names(others, 3)})" if others else fault.key
