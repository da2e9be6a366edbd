"""What the owner has been told, and what is yet to be delivered. All masters keep a copy, and merge their copies.

If one copy lacks an entry, a merge must know whether the entry was removed there or has not arrived yet. So an entry's
id consists of its author and a serial number. For each author, a ledger records the highest number seen so far.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from knarr.notifications.faults import Fault

MESSAGES_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class Incident:
    """A reported fault, together with its related faults.

    named: the keys of the faults that the incident's first message named.
    faults: the faults that are not over yet.
    age, reminded_at: seconds since the first message.
    explains_gaps: whether failed reads count as a consequence of this incident.
    revision: counts the changes of `faults` and `explains_gaps`.
    """

    id: str
    named: tuple[str, ...]
    faults: tuple[Fault, ...]
    age: float = 0.0
    reminded_at: float = 0.0
    explains_gaps: bool = False
    revision: int = 0

    @classmethod
    def from_dict(cls, value: Mapping[str, Any]) -> Incident:
        return cls(
            id=_checked_id(value["id"]),
            named=tuple(map(str, value["named"])),
            faults=tuple(map(Fault.from_dict, value["faults"])),
            age=float(value["age"]),
            reminded_at=float(value["reminded_at"]),
            explains_gaps=bool(value["explains_gaps"]),
            revision=int(value["revision"]),
        )


@dataclass(frozen=True, slots=True)
class Message:
    """A message with the changes that one check has found.

    title: the headline, which contains no text from the cluster.
    entries: each is a line and a hint, which may be "".
    omitted: the number of further entries.
    dropped: the number of earlier messages for which there was no room.
    delivered: the receivers that have got this message, each named by its setting.
    """

    title: str
    time: str
    entries: tuple[tuple[str, str], ...] = ()
    omitted: int = 0
    dropped: int = 0
    delivered: tuple[str, ...] = ()
    id: str = ""

    @classmethod
    def from_dict(cls, value: Mapping[str, Any]) -> Message:
        return cls(
            title=str(value["title"]),
            time=str(value["time"]),
            entries=tuple((str(line), str(hint)) for line, hint in value["entries"]),
            omitted=int(value["omitted"]),
            dropped=int(value["dropped"]),
            delivered=tuple(value["delivered"]),
            id=_checked_id(value["id"]),
        )


@dataclass(frozen=True, slots=True)
class Ledger:
    incidents: tuple[Incident, ...] = ()
    outbox: tuple[Message, ...] = ()
    serials: Mapping[str, int] = field(default_factory=dict)

    @property
    def faults(self) -> list[Fault]:
        return [fault for incident in self.incidents for fault in incident.faults]

    def has_seen(self, entry_id: str) -> bool:
        author, _, serial = entry_id.rpartition("/")
        return int(serial) <= self.serials.get(author, 0)

    @classmethod
    def from_dict(cls, value: Mapping[str, Any]) -> Ledger:
        """Parse a ledger. Raises one of the exceptions in DAMAGED."""
        return cls(
            incidents=tuple(map(Incident.from_dict, value["incidents"])),
            outbox=tuple(map(Message.from_dict, value["outbox"])),
            serials={author: int(serial) for author, serial in value["serials"].items()},
        )


DAMAGED: Final = (AttributeError, KeyError, TypeError, ValueError)


def _checked_id(text: str) -> str:
    author, _, serial = text.rpartition("/")
    return f"{author}/{int(serial)}"


def new_id(ledger: Ledger, author: str) -> tuple[Ledger, str]:
    serial = ledger.serials.get(author, 0) + 1
    return replace(ledger, serials={**ledger.serials, author: serial}), f"{author}/{serial}"


def aged(ledger: Ledger, seconds: float) -> Ledger:
    return replace(ledger, incidents=tuple(replace(each, age=each.age + seconds) for each in ledger.incidents))


def enqueue(ledger: Ledger, message: Message, author: str) -> Ledger:
    """Add a message to the outbox. A full outbox drops its oldest message, and the next message says so."""
    ledger, message_id = new_id(ledger, author)
    outbox = [*ledger.outbox, replace(message, id=message_id)]
    while len(outbox) > MESSAGES_MAX:
        outbox[:2] = [replace(outbox[1], dropped=outbox[0].dropped + outbox[1].dropped + 1)]
    return replace(ledger, outbox=tuple(outbox))


def mark_delivered(ledger: Ledger, message_id: str, setting: str) -> Ledger:
    marked = (
        replace(each, delivered=(*each.delivered, setting)) if each.id == message_id else each for each in ledger.outbox
    )
    return replace(ledger, outbox=tuple(marked))


def without_delivered(ledger: Ledger, settings: Collection[str]) -> Ledger:
    """Remove the messages that were delivered to all receivers in `settings`."""
    return replace(ledger, outbox=tuple(each for each in ledger.outbox if not {*settings} <= {*each.delivered}))


def merge(ours: Ledger, theirs: Ledger) -> Ledger:
    def merge_entries[Entry: (Incident, Message)](
        own: Sequence[Entry], other: Sequence[Entry], join: Callable[[Entry, Entry], Entry]
    ) -> list[Entry]:
        by_id = {each.id: each for each in other}
        kept = [each for each in own if each.id in by_id or not theirs.has_seen(each.id)]
        joined = [join(each, by_id[each.id]) if each.id in by_id else each for each in kept]
        return joined + [each for each in other if not ours.has_seen(each.id)]

    authors = {**ours.serials, **theirs.serials}
    return Ledger(
        incidents=tuple(merge_entries(ours.incidents, theirs.incidents, _join_incidents)),
        outbox=tuple(merge_entries(ours.outbox, theirs.outbox, _join_messages)),
        serials={each: max(ours.serials.get(each, 0), theirs.serials.get(each, 0)) for each in authors},
    )


def _join_incidents(ours: Incident, theirs: Incident) -> Incident:
    newer = theirs if theirs.revision > ours.revision else ours
    return replace(newer, age=max(ours.age, theirs.age), reminded_at=max(ours.reminded_at, theirs.reminded_at))


def _join_messages(ours: Message, theirs: Message) -> Message:
    delivered = tuple(dict.fromkeys((*ours.delivered, *theirs.delivered)))
    return replace(ours, delivered=delivered, dropped=max(ours.dropped, theirs.dropped))
