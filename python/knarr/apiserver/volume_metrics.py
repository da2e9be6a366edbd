"""The metrics of the backups of local volumes. Every master reports them from its own copy of the store, so the series
go on when the leader changes."""

import time
from collections.abc import Callable, Iterator

from knarr.apiserver.local import ANY_REVISION, Local
from knarr.client.pages import Query, follow_tokens
from knarr.errors import StatusError
from knarr.kits.prometheus import Family, Sample, render_text
from knarr.volumes.conventions.backup_states import PAGE_SIZE, VolumeBackupState, read_page


def volume_backup_metrics(local: Local) -> str:
    """Render three time series for each claim, unless the claim is excluded from backups."""
    try:
        # For a moment, a claim's old volume and its new one may both be Bound. Keep one volume for each claim,
        # because a series must not appear twice.
        by_claim = {(each.namespace, each.claim): each for each in _list_states(local) if each.verdict != "excluded"}
    except StatusError:  # Do not fail the scrape: the other metrics matter most when the store is unreadable.
        return ""

    def gauge(name: str, text: str, value: Callable[[VolumeBackupState], float]) -> Family:
        samples = [
            Sample({"namespace": namespace, "persistentvolumeclaim": claim}, int(value(state)))
            for (namespace, claim), state in by_claim.items()
        ]
        return Family(f"knarr_volume_backup_{name}", "gauge", text, samples)

    return render_text(
        [
            gauge("last_success_timestamp_seconds", "When the newest backup was made; 0 if none.", lambda it: it.made),
            gauge("failing", "Whether the last backup failed.", lambda it: it.verdict == "failing"),
            gauge("overdue", "Whether the backup is an hour or one interval late.", lambda it: it.verdict == "overdue"),
        ]
    )


def _list_states(local: Local) -> Iterator[VolumeBackupState]:
    """The backup state of each local volume. Raises StatusError."""
    now = time.time()

    def read(query: Query) -> tuple[list[VolumeBackupState], str]:
        return read_page(local.read_text("persistentvolumes", "", "", query), now)

    for states in follow_tokens(read, {**ANY_REVISION, "limit": str(PAGE_SIZE)}):
        yield from states
