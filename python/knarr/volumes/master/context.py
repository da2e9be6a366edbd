"""What an operation works with: the API, the agents, and the record of its task."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from typing import Final, Literal

from knarr.client.errors import ApiError, Conflict, Invalid, NotFound
from knarr.client.events import Event, Recorder
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.client.resources import CONFIG_MAPS, NODES
from knarr.cluster.config import Config
from knarr.kits.system.paths import short_id
from knarr.volumes.master import objects, tasks
from knarr.volumes.master.agents import Agent, NodeUnreachable
from knarr.volumes.master.checkpoints import Checkpoint
from knarr.volumes.master.tasks import Task

EVENT_SECONDS_MAX: Final = 5.0


class TaskLost(Exception):
    """The task was deleted, or another runner has taken it. This runner must do nothing more."""


class Context:
    def __init__(self, config: Config, client: HttpClient, task: Task, runner: str) -> None:
        self.config = config
        self.client = client
        self.task = task
        self.state = task.state
        self.options = task.request.options
        self.checkpoint = task.read_checkpoint()
        self.is_last_attempt = False  # If set, the task fails when a node does not respond, instead of retrying.
        # Set while a node may be renaming directories. A cancellation waits, because what to undo is not known yet.
        self.is_switching = False
        self._runner = runner
        self._saving = asyncio.Lock()
        self._recorder = Recorder(client, "knarr-volumes", config.node_name)

    @property
    def is_cancellable(self) -> bool:
        return self.checkpoint.is_cancellable and not self.is_switching

    def checkpoint_as[P: Checkpoint](self, record: type[P]) -> P:
        """The checkpoint, with the type that the task's operation gives it."""
        assert isinstance(self.checkpoint, record)
        return self.checkpoint

    def snapshot(self) -> dict[str, object]:
        """A copy of the state with the present checkpoint, as `save` writes it."""
        self.state.plan = self.checkpoint.saved()
        return asdict(self.state)

    @contextmanager
    def switching(self) -> Iterator[None]:
        """Delay any cancellation until the block ends. The block must save what it has done."""
        self.is_switching = True
        try:
            yield
        finally:
            self.is_switching = False

    def say(self, message: str) -> None:
        """Add a line to the output of the command. A duplicate, as from a retried step, is dropped."""
        if message not in self.state.messages:
            self.state.messages.append(message)

    def show(self, progress: str) -> None:
        self.state.progress = progress

    def entry_id(self, *purpose: str) -> str:
        """An id for an entry of the bin, which is the same for every runner of this task."""
        return short_id(self.task.id, *purpose)[:8]

    async def save(self) -> Object:
        """Write the state with its checkpoint. Returns the task's ConfigMap. Raises TaskLost, ApiError."""
        async with self._saving:
            patch = [
                {"op": "test", "path": "/data/runner", "value": self._runner},
                {"op": "add", "path": "/data/state", "value": json.dumps(self.snapshot())},
            ]
            try:
                return await self.client.patch(CONFIG_MAPS, self.task.name, patch, tasks.NAMESPACE, type="json")
            except NotFound, Invalid, Conflict:
                raise TaskLost from None

    async def read(self) -> Object:
        """The task's ConfigMap. Raises TaskLost, ApiError."""
        found = await objects.find(self.client, CONFIG_MAPS, self.task.name, tasks.NAMESPACE)
        if found is None or (found.get("data") or {}).get("runner") != self._runner:
            raise TaskLost
        return found

    async def agent(self, node: str) -> Agent:
        """A node's agent. Raises NodeUnreachable if the Node does not exist, because it may be back in a moment."""
        if (found := await objects.find(self.client, NODES, node)) is None:
            raise NodeUnreachable(f"node {node} has left the cluster")
        return Agent(self.config, found)

    async def record_event(self, claim: str, kind: Literal["Normal", "Warning"], reason: str, message: str) -> None:
        """Record an Event on a claim, if that exists. A failure is ignored, as with any Event."""
        with suppress(ApiError, TimeoutError):
            async with asyncio.timeout(EVENT_SECONDS_MAX):
                if (found := await objects.find_claim(self.client, claim)) is not None:
                    names = {key: found["metadata"][key] for key in ("namespace", "name", "uid")}
                    regarding = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **names}
                    self._recorder.record(Event(regarding, reason, message, kind))
                    await self._recorder.flush()
