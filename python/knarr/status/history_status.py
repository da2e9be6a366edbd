"""This master's history in `knarr status`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, cast

from knarr.cluster.config import Config
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.status.reads import find

if TYPE_CHECKING:
    from knarr.status.document import HistoryStatus

PATH: Final = "/knarr/v1/history/status"
HISTORY_FAILING: Final = FaultType("HistoryFailing")
HISTORY_LEFT_OVER: Final = FaultType("HistoryLeftOver")


def status(config: Config) -> HistoryStatus:
    return cast("HistoryStatus", find(config, PATH))


def lines(history: HistoryStatus) -> Iterator[str]:
    """The history's lines in the status; none while the history is complete."""
    if text := history.get("problem"):
        yield f"history     {text}"
    elif places := history.get("setAside"):
        yield f"history     is off; what it had recorded stays in {', '.join(places)} until you delete it"
    elif history.get("copying"):
        yield "history     is being copied from the other masters"
    elif gaps := history.get("gaps"):
        last = max(gaps, key=lambda gap: gap["until"])
        which = "a gap" if len(gaps) == 1 else f"{len(gaps)} gaps, the last"
        yield f"history     has {which} from {last['since'][:19]}Z to {last['until'][:19]}Z"


def faults(history: HistoryStatus, data_dir: str, host: ObjectRef) -> Iterator[Finding]:
    if not (text := history.get("problem")):
        return
    if not history.get("enabled"):
        yield HISTORY_LEFT_OVER.finding(host, f"the history is off, but {text}", "move or delete its files")
        return
    hint = f"free some space for {data_dir}/history, or correct its permissions; until then, changes are not recorded"
    yield HISTORY_FAILING.finding(host, f"the history cannot be written: {text}", hint)
