"""A task: one request of `knarr volume` or of the schedule, kept as a ConfigMap in kube-system.

request    what to do, as JSON. It never changes
state      how far it has got, as JSON. Only the runner writes it
runner     the id of the one runner that may write the state
cancel     present if a user has cancelled it, or has given up a restore that failed
seen       present once a command has shown that a restore failed
"""

import json
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Literal, cast

from knarr.client.protocol import Client, Object
from knarr.client.resources import CONFIG_MAPS
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.volumes.conventions.tasks import LABEL as LABEL
from knarr.volumes.conventions.tasks import NAMESPACE as NAMESPACE
from knarr.volumes.conventions.tasks import PREFIX as PREFIX
from knarr.volumes.conventions.tasks import new_task
from knarr.volumes.master.checkpoints import Checkpoint, parse_checkpoint

if TYPE_CHECKING:
    from knarr.volumes.master.documents import Options, SavedSource

Operation = Literal["backup", "restore", "move", "list-backups", "purge", "discard"]


@dataclass(frozen=True, slots=True)
class Request:
    operation: Operation
    claims: list[str] = field(default_factory=list)  # NAMESPACE/NAME. Tasks with a common claim run one after another.
    options: Options = field(default_factory=lambda: cast("Options", {}))

    @property
    def is_scheduled(self) -> bool:
        return bool(self.options.get("scheduled"))

    def __str__(self) -> str:
        more = f" and {len(self.claims) - 3} more" if len(self.claims) > 3 else ""
        return f"{self.operation} of {', '.join(self.claims[:3])}{more}" if self.claims else self.operation


@dataclass(slots=True)
class State:
    phase: Literal["waiting", "running", "done", "failed"] = "waiting"
    progress: str = ""
    messages: list[str] = field(default_factory=list)  # for the user, in order
    plan: dict[str, object] = field(default_factory=dict)  # the checkpoint (checkpoints.py), under its stored key
    result: list[SavedSource] | None = None  # the result of list-backups
    error: str = ""
    hint: str = ""
    ended: float = 0.0


@dataclass(frozen=True, slots=True)
class Task:
    id: str
    created: float
    request: Request
    state: State
    is_cancelled: bool

    @classmethod
    def parse(cls, config_map: Object) -> Task | None:
        """The task in a ConfigMap; None if the ConfigMap is not a task."""
        metadata, data = config_map["metadata"], config_map.get("data") or {}
        try:
            request, state = Request(**json.loads(data["request"])), State(**json.loads(data.get("state", "{}")))
        except KeyError, ValueError, TypeError:
            return None
        created = seconds_or_zero(metadata.get("creationTimestamp"))
        return cls(metadata["name"].removeprefix(PREFIX), created, request, state, "cancel" in data)

    @property
    def name(self) -> str:
        return PREFIX + self.id

    @property
    def has_ended(self) -> bool:
        return self.state.phase in ("done", "failed")

    def read_checkpoint(self) -> Checkpoint:
        return parse_checkpoint(self.request.operation, self.state.plan)


def in_order(config_maps: list[Object]) -> list[Task]:
    return sorted(filter(None, map(Task.parse, config_maps)), key=lambda task: (task.created, task.id))


async def list_config_maps(client: Client) -> list[Object]:
    return list((await client.list(CONFIG_MAPS, NAMESPACE, label_selector=LABEL))["items"])


async def list_tasks(client: Client) -> list[Task]:
    return in_order(await list_config_maps(client))


async def create_task(client: Client, request: Request) -> Task:
    task = Task.parse(await client.create(CONFIG_MAPS, new_task(asdict(request)), NAMESPACE))
    assert task is not None
    return task


async def cancel_task(client: Client, task: Task) -> None:
    await client.patch(CONFIG_MAPS, task.name, {"data": {"cancel": "true"}}, NAMESPACE)


async def mark_seen(client: Client, task: Task) -> None:
    await client.patch(CONFIG_MAPS, task.name, {"data": {"seen": "true"}}, NAMESPACE)
