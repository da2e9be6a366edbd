"""StorageVersionMigration: rewrites all objects of a resource, so that they are stored in its current storage version.

    Running -> list the names -> send each an empty patch -> a CRD's storedVersions keeps one version -> Succeeded

The server applies a patch to the newest state of the object, so no concurrent write is lost. It skips the write if
the stored bytes would not change. That makes it cheap to start again, after a restart or a change of the CRD.
Source: kubernetes `pkg/controller/storageversionmigrator`.
"""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Annotated, Any, Final
from urllib.parse import urlencode

from knarr.client.errors import ApiError, Expired
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CUSTOM_RESOURCE_DEFINITIONS, STORAGE_VERSION_MIGRATIONS
from knarr.controllers._discovery import find_by_plural, get_or_none
from knarr.controllers._plans import patch_status
from knarr.controllers.runtime.declare import Controller, MetadataList, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import set_condition, split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Every, Itself
from knarr.kits.objects import condition_status, find_condition
from knarr.kits.text.timestamps import format_time, time_or_none

_PAGE: Final = 200  # names per list request
_BATCH: Final = 20  # concurrent patches
_ERROR_LENGTH_MAX: Final = 4096  # characters; a condition's message may have 32 KiB
_POLL_SECONDS: Final = 2.0
_DISCOVERY_TIMEOUT: Final = timedelta(minutes=1)  # how long a migration waits for its resource to appear
_PROPAGATION_DELAY: Final = timedelta(seconds=5)  # lets all masters switch to a CRD's new storage version
_RETRY_DELAY: Final = timedelta(seconds=5)
_TRANSIENT_CODES: Final = (0, 401, 409, 429, 500, 502, 503, 504)  # 0: no server responded
_RUNNING: Final = "The migration is running"
_NOT_RUNNING: Final = ("Running", False, "MigrationCompleted", "Migration completed")


class Migration(ObjectRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    group: Annotated[str | None, "spec.resource.group"]
    plural: Annotated[str, "spec.resource.resource"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]
    listed_at: Annotated[str | None, "status.resourceVersion"]

    def is_true(self, *kinds: str) -> bool:
        return any(condition_status(self.conditions, kind) == "True" for kind in kinds)

    def has_ended(self) -> bool:
        return self.is_true("Succeeded", "Failed") and not self.is_true("Running")


class Definition(ObjectRow):
    generation: Annotated[int | None, "metadata.generation"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]


@dataclass(slots=True)
class _Progress:
    """One pass over a resource. It is valid for one migration and one generation of the CRD."""

    identity: tuple[object, ...]
    resource: Resource
    resume_at: datetime
    token: str | None = ""  # the token that continues the list; None once the list is complete
    listed_at: str = ""
    remaining: list[tuple[str, str]] = field(default_factory=list)  # namespaces and names
    total: int = 0
    error: ApiError | None = None

    def record_batch(self, error: ApiError | None) -> None:
        self.error = error
        if error is None:
            del self.remaining[-_BATCH:]

    def message(self) -> str:
        return f"{_RUNNING}, {len(self.remaining)}/{self.total} objects not yet migrated" if self.total else _RUNNING


@dataclass(frozen=True, slots=True)
class _ReconcileState:
    views: Views
    migration: Migration
    definition: Definition | None  # None for a resource that is not custom
    now: datetime

    def status_write(self, *changes: tuple[str, bool, str, str], listed_at: str = "") -> Write:
        """Set the migration's conditions after the plan's other writes. A change is (type, status, reason, message)."""
        migration, conditions = self.migration, self.migration.conditions or []
        for change in changes:
            conditions = set_condition(conditions, self._condition(conditions, *change))
        body = {"status": {"conditions": conditions, "resourceVersion": migration.listed_at or listed_at or None}}
        return patch_status(
            STORAGE_VERSION_MIGRATIONS, migration, body, revision=migration.revision, group=1, missing_ok=True
        )

    def running_write(self, message: str, listed_at: str = "") -> Write:
        return self.status_write(("Running", True, "MigrationRunning", message), listed_at=listed_at)

    def definition_writes(self, running: bool, reason: str, message: str, **status: object) -> list[Write]:
        """Set the condition StorageMigrating. The write fails if the CRD has changed."""
        if (row := self.definition) is None:
            return []
        new = self._condition(row.conditions or [], "StorageMigrating", running, reason, message)
        status["conditions"] = set_condition(row.conditions or [], new | {"observedGeneration": row.generation})
        return [patch_status(CUSTOM_RESOURCE_DEFINITIONS, row, {"status": status}, revision=row.revision)]

    def _condition(self, conditions: list[Object], kind: str, status: bool, reason: str, message: str) -> Object:
        old = find_condition(conditions, kind) or {}
        since = old.get("lastTransitionTime") if old.get("status") == str(status) else format_time(self.now)
        return {"type": kind, "status": str(status), "lastTransitionTime": since, "reason": reason, "message": message}


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Take the next step of the StorageVersionMigration with the key `/name`. The key may also name a CRD."""
    migration = views[Migration].get(*split(key))
    if migration is None or migration.has_ended():
        views.memory.pop(key, None)
        return _release_definition(views, split(key)[1], now)
    state = _ReconcileState(views, migration, views[Definition].get("", f"{migration.plural}.{migration.group}"), now)
    # A user has marked the running migration as ended. Abort it rather than complete it, because some objects may
    # still be stored in old versions.
    if migration.is_true("Succeeded", "Failed"):
        return _abort(state)
    if not _has_turn(views, migration):
        return Plan(requeue_after=_POLL_SECONDS, report=["waiting for another migration of the resource"])
    if not migration.is_true("Running"):
        marking = state.definition_writes(True, "MigrationRunning", f"Migration {migration.name} is running")
        return Plan([*marking, state.running_write(_RUNNING)])
    identity = (migration.uid, state.definition and (state.definition.uid, state.definition.generation))
    progress: _Progress | None = views.memory.get(key)
    if progress is None or progress.identity != identity:
        return _start_pass(state, key, identity)
    return _advance(state, progress)


def _release_definition(views: Views, name: str, now: datetime) -> Plan:
    """End the condition StorageMigrating of a CRD whose migration was deleted while it ran."""
    row = views[Definition].get("", name)
    if (
        row is None
        or (old := find_condition(row.conditions, "StorageMigrating")) is None
        or old.get("status") != "True"
    ):
        return Plan()
    plural, _, group = name.partition(".")
    migrations = views[Migration].with_field("spec.resource.resource", plural)
    if any(each.group == group and not each.has_ended() for each in migrations):
        return Plan()
    ended = {"status": "False", "reason": "MigrationFailed", "message": "The migration was deleted"}
    conditions = set_condition(row.conditions or [], {**old, **ended, "lastTransitionTime": format_time(now)})
    body = {"status": {"conditions": conditions}}
    return Plan([patch_status(CUSTOM_RESOURCE_DEFINITIONS, row, body, revision=row.revision, missing_ok=True)])


def _has_turn(views: Views, migration: Migration) -> bool:
    """Whether this migration may run now. The migrations of a resource run one at a time, oldest first."""
    rows = views[Migration].with_field("spec.resource.resource", migration.plural)
    waiting = (row for row in rows if row.group == migration.group and not row.is_true("Succeeded", "Failed"))
    return min(waiting, key=lambda row: (not row.is_true("Running"), row.created or "", row.name)).uid == migration.uid


def _start_pass(state: _ReconcileState, key: str, identity: tuple[object, ...]) -> Plan:
    migration, now = state.migration, state.now
    found = find_by_plural(state.views, migration.group or "", migration.plural)
    if found is None:
        if now < (time_or_none(migration.created) or now) + _DISCOVERY_TIMEOUT:
            return Plan(requeue_after=_POLL_SECONDS, report=["waiting for the resource to be served"])
        return _fail(state, "resource does not exist in discovery")
    resource, verbs = found
    if not {"update", "patch", "list"} <= set(verbs):
        name = f"{resource.group}/{resource.version}, Resource={resource.plural}"
        return _fail(state, f'resource "{name}" does not support discovery operations: [update patch list]')
    state.views.memory[key] = _Progress(identity, resource, now + _PROPAGATION_DELAY if state.definition else now)
    return Plan(requeue_after=0.0)


def _advance(state: _ReconcileState, progress: _Progress) -> Plan:
    if state.now < progress.resume_at:
        return Plan(requeue_after=(progress.resume_at - state.now).total_seconds())
    if (error := progress.error) is not None:
        text = error.message[:_ERROR_LENGTH_MAX]
        if error.code not in _TRANSIENT_CODES:
            count = f"{len(progress.remaining)}/{progress.total}"
            return _fail(
                state, f"{count} not yet migrated. migration encountered unhandled error: {text}", progress.listed_at
            )
        progress.error, progress.resume_at = None, state.now + _RETRY_DELAY
        return Plan([state.running_write(f"{progress.message()}; transient error: {text}")], requeue_after=0.0)
    if progress.token is not None:
        _list_page(state.views, progress)
        return Plan(requeue_after=0.0)
    if not progress.remaining:
        return _succeed(state, progress)
    writes = [Write("patch", progress.resource, *each, {}, missing_ok=True) for each in progress.remaining[-_BATCH:]]
    writes.append(state.running_write(progress.message(), progress.listed_at))
    return Plan(writes, requeue_after=0.0, executed=progress.record_batch)


def _list_page(views: Views, progress: _Progress) -> None:
    """List the next page of names.

    All names are listed before any is patched, because a continue token would expire during a long migration.
    """
    query = urlencode({"limit": _PAGE, "continue": progress.token})
    (page,) = views.ask(MetadataList(f"{progress.resource.path()}?{query}"))
    if isinstance(page, Expired):
        progress.token, progress.remaining = "", []
    elif isinstance(page, ApiError):
        progress.error = page
    else:
        items = (item["metadata"] for item in page.get("items") or ())
        progress.remaining += ((item.get("namespace", ""), item["name"]) for item in items)
        progress.token = page["metadata"].get("continue") or None
        version = page["metadata"].get("resourceVersion", "")
        progress.listed_at = version.lstrip("0") if version.isdecimal() else ""  # An aggregated API may send any text.
    progress.total = len(progress.remaining)


def _succeed(state: _ReconcileState, progress: _Progress) -> Plan:
    live = get_or_none(state.views, CUSTOM_RESOURCE_DEFINITIONS.path("", progress.resource.group_resource))
    if (int(live["metadata"]["resourceVersion"]) if live else 0) != (
        state.definition.revision if state.definition else 0
    ):
        return Plan(requeue_after=_POLL_SECONDS, report=["waiting for the view to have the newest CRD"])
    stored = [version["name"] for version in live["spec"]["versions"] if version["storage"]] if live else []
    message = "The migration has succeeded and the stored versions have been updated"
    writes = state.definition_writes(False, "MigrationSucceeded", message, storedVersions=stored)
    succeeded = ("Succeeded", True, "StorageVersionMigrationSucceeded", "Migration completed")
    return Plan([*writes, state.status_write(_NOT_RUNNING, succeeded, listed_at=progress.listed_at)])


def _fail(state: _ReconcileState, message: str, listed_at: str = "") -> Plan:
    return _abort(state, ("Failed", True, "StorageVersionMigrationFailed", message), listed_at=listed_at)


def _abort(state: _ReconcileState, *changes: tuple[str, bool, str, str], listed_at: str = "") -> Plan:
    """End the migration. The CRD keeps its storedVersions, which prevents the removal of versions still in use."""
    writes = state.definition_writes(False, "MigrationFailed", "The migration has failed")
    return Plan([*writes, state.status_write(_NOT_RUNNING, *changes, listed_at=listed_at)])


CONTROLLER = Controller(
    name="storage-version-migrator",
    account="storage-version-migrator-controller",
    watches=(
        Watch(
            STORAGE_VERSION_MIGRATIONS,
            Migration,
            (Itself(), Every(Definition, fields=())),
            indexes=("spec.resource.resource",),
            deferred=True,
        ),
        Watch(CUSTOM_RESOURCE_DEFINITIONS, Definition, (Itself(containing=("status.conditions", "MigrationRunning")),)),
    ),
    writes=(
        Writes(STORAGE_VERSION_MIGRATIONS, ("patch",), "status", ("status",)),
        Writes(CUSTOM_RESOURCE_DEFINITIONS, ("get",)),
        Writes(CUSTOM_RESOURCE_DEFINITIONS, ("patch",), "status", ("status.storedVersions",)),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["*"], "resources": ["*"], "verbs": ["list", "patch"]},),
)
