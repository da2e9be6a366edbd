"""The backups of knarr's local volumes: a column in the lists of claims and volumes, and a card on their pages."""

import time
from contextlib import suppress
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, InputError
from knarr.client.http import HttpClient
from knarr.client.pages import Query, follow_tokens_async
from knarr.client.protocol import Object, Resource
from knarr.client.resources import PERSISTENT_VOLUMES
from knarr.dashboard.cards import facts, value
from knarr.dashboard.kinds import validate_path_segment
from knarr.kits.objects import at
from knarr.kits.text.timestamps import format_time
from knarr.volumes.conventions.backup_states import PAGE_SIZE, VolumeBackupState, read_page, state_of

BACKED_UP_KINDS: Final = ("persistentvolumeclaims", "persistentvolumes")


class BackupColumn(NamedTuple):
    """The cells of one kind, by namespace and name."""

    cells: dict[tuple[str, str], str]
    faulty: set[tuple[str, str]]


async def read_backup_column(http: HttpClient, resource: Resource) -> BackupColumn:
    """Read the backup states of all volumes, as cells for the list of `resource`. Raises ApiError."""
    column = BackupColumn({}, set())
    now = time.time()

    async def read(query: Query) -> tuple[list[VolumeBackupState], str]:
        return read_page(await http.request("GET", PERSISTENT_VOLUMES.path(), params=query), now)

    async for page in follow_tokens_async(read, {"limit": str(PAGE_SIZE)}):
        for state in page:
            key = (state.namespace, state.claim) if resource.namespaced else ("", state.volume)
            column.cells[key] = _cell(state, now)
            if state.is_faulty:
                column.faulty.add(key)
    return column


def _cell(state: VolumeBackupState, now: float) -> str:
    newest = f"{state.age(now)} ago" if state.made else "none"
    return newest if state.verdict in ("good", "none") else f"{newest}, {state.verdict}"


async def read_backup_cards(http: HttpClient, resource: Resource, item: Object) -> list[Object]:
    """The card of a claim or volume, if it is local and the user may read the volume."""
    volume = item if resource.group_resource == "persistentvolumes" else None
    if resource.group_resource == "persistentvolumeclaims" and at(item, "status", "phase") == "Bound":
        with suppress(ApiError, InputError):
            name = validate_path_segment("volumeName", item["spec"].get("volumeName") or "")
            volume = await http.get(PERSISTENT_VOLUMES, name)
    now = time.time()
    if volume is None or (state := state_of(volume, now)) is None:
        return []
    entries = {
        "Newest": value(_cell(state, now), tone="bad" if state.is_faulty else ""),
        "How": state.method,
        "Next": format_time(state.due) if state.due else "not scheduled",
        "Error": state.result.error,
        "Hint": state.result.hint,
    }
    return [facts("Backup", entries.items())]
