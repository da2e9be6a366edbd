"""The notifier's state. All of it is in the supervisor's memory, and the ledger is also in the data directory."""

import json
import logging
import time
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Final

from knarr.cluster.config import write_private
from knarr.kits.text.timestamps import format_time
from knarr.notifications.incidents import ONSET_SECONDS
from knarr.notifications.ledger import DAMAGED, Ledger, Message, enqueue
from knarr.notifications.watch import Watch
from knarr.status.delivery_status import DeliveryReport

# Ages are saved in steps of this size, so a restart delays the daily reminder by at most one step.
SAVED_AGE_STEP_SECONDS: Final = 3600.0
log = logging.getLogger("knarr.notifier")


@dataclass(slots=True)
class State:
    """The notifier's state. Times are on this host's monotonic clock.

    author: identifies this run of the supervisor in the ids of the ledger's entries.
    handicap: this master's penalty in the choice of the sender. The master with the lowest handicap sends the messages.
    None if this host has no receiver of messages.
    retry_at: by setting, the time before which a receiver that is gone is not tried again.
    """

    host: str
    author: str
    handicap: int | None = None
    checked_at: float | None = None
    heartbeat_at: float | None = None
    retry_at: dict[str, float] = field(default_factory=dict)
    report: DeliveryReport = field(default_factory=DeliveryReport)
    watch: Watch = field(default_factory=Watch)
    ledger: Ledger = field(default_factory=Ledger)

    def encode(self) -> bytes:
        return json.dumps(asdict(self)).encode()

    @classmethod
    def decode(cls, content: bytes) -> State:
        """Parse a state from JSON. Raises one of the exceptions in DAMAGED."""
        value = json.loads(content)
        parts = {
            "report": DeliveryReport.from_dict(value["report"]),
            "watch": Watch.from_dict(value["watch"]),
            "ledger": Ledger.from_dict(value["ledger"]),
        }
        return cls(**value | parts)


def read_ledger(path: Path) -> Ledger | None:
    """The saved ledger, which is empty without a file; None if it is damaged or cannot be read."""
    try:
        return Ledger.from_dict(json.loads(path.read_bytes()))
    except FileNotFoundError:
        return Ledger()
    except (OSError, *DAMAGED):
        return None


def first_state(host: str, author: str, path: Path) -> State:
    """The state after a start.

    If the saved ledger is lost, the owner is told, because the end of some faults will never be reported.
    """
    if (ledger := read_ledger(path)) is None:
        log.warning("the record of reported faults is damaged", extra={"path": str(path)})
        title = f"knarr on {host} has lost its record of reported faults, and reports the open ones again"
        ledger = enqueue(Ledger(), Message(title, format_time(time.time())), author)
    return State(host, author, ledger=ledger)


def save_ledger(path: Path, ledger: Ledger) -> None:
    """Write the ledger if it has changed. After a failure, the next call tries again.

    Ages are rounded to steps of SAVED_AGE_STEP_SECONDS for this comparison.
    """
    saved = read_ledger(path)
    if saved is not None and _with_coarse_ages(ledger) == _with_coarse_ages(saved):
        return
    try:
        write_private(path, json.dumps(asdict(ledger)).encode())
    except OSError as cause:
        log.debug("the reported faults cannot be saved", extra={"error": str(cause)})


def _with_coarse_ages(ledger: Ledger) -> Ledger:
    def coarse(age: float) -> float:
        return -1.0 if age < ONSET_SECONDS else age // SAVED_AGE_STEP_SECONDS

    return replace(ledger, incidents=tuple(replace(each, age=coarse(each.age)) for each in ledger.incidents))
