"""An operator's real runner and views, on a server in memory. Use it with `@on_jumping_clock`."""

import asyncio
import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

from knarr._core import View
from knarr.client.errors import NotFound
from knarr.client.http import Written
from knarr.client.kubeconfig import Connection
from knarr.controllers.runtime import runner
from knarr.controllers.runtime.declare import bind_views, subscribe, view_requirements
from knarr.controllers.runtime.sources import Source
from knarr.operators import running

from tests.support.jumping_clock import elapsed
from tests.support.memory_api import MemoryApi

LATENCY = 0.001


class Server(MemoryApi):
    """Sends each change to the views. Every write of the operator is merged into its object."""

    transport = SimpleNamespace(warnings=list)

    def __init__(self, controller):
        super().__init__()
        self.written = []  # When the operator has changed which object.
        self.events = []
        self.reconcile_errors = []
        self.sources = {
            resource: Source(self, resource, View(fields, indexes=indexes, label_index=labels))
            for resource, (fields, indexes, labels) in view_requirements([controller]).items()
        }

    def put(self, resource, name, namespace="default", **fields):
        return super().put(resource, name, namespace, **fields)

    def remove(self, resource, name, namespace="default"):
        super().remove(resource, name, namespace)

    def _announce(self, resource, before, after):
        super()._announce(resource, before, after)
        _, before, after = self._history[-1]
        if after:
            event = {"type": "MODIFIED" if before else "ADDED", "object": after}
        else:
            event = {"type": "DELETED", "object": before}
        self.sources[resource].view.chunk(json.dumps(event).encode() + b"\n")
        asyncio.get_running_loop().call_later(LATENCY, self.sources[resource].dispatch)

    async def execute(self, steps):
        await asyncio.sleep(LATENCY)
        return [self._execute(method, path, body) for _, method, path, body, *_ in steps]

    def _execute(self, method, path, body):
        namespace, plural, name, *_ = [*path.partition("?")[0].partition("/namespaces/")[2].split("/"), ""]
        if plural == "events":
            self.events.append(body)
            return Written("event", "event", 1)
        [resource] = (each for each in self.sources if each.plural == plural)
        revision = len(self._history)
        name = name or body["metadata"].get("name") or f"generated-{revision}"
        if method != "DELETE":
            self.put(resource, name, namespace, **body)
        elif self.find(resource, name, namespace):
            self.remove(resource, name, namespace)
        else:
            return NotFound(404, "NotFound", name)
        if len(self._history) != revision:
            self.written.append((elapsed(), name))
        metadata = (self.find(resource, name, namespace) or self._history[-1][1])["metadata"]
        return Written(name, metadata["uid"], int(metadata["resourceVersion"]))


@asynccontextmanager
async def operating(controller):
    """Yields the server."""
    server = Server(controller)
    operator = running.Operator([controller], Connection(("http://127.0.0.1:1",)), "")
    operator.on_failure = lambda _controller, _key, error: server.reconcile_errors.append(str(error))
    server.operator = operator
    views = {resource: source.view for resource, source in server.sources.items()}

    async def connect(_account):
        return server

    checked = operator._checked(controller)
    worker = runner.Runner(
        checked, bind_views(checked, views), server.sources, connect, operator.metrics, hooks=operator
    )
    operator.sources = server.sources
    operator.queues[controller.name] = worker.queue
    for resource, subscription, wakes in subscribe(checked, views):
        worker.connect(server.sources[resource], subscription, wakes)
    for source in server.sources.values():
        source.informer.synced.set()
    async with asyncio.TaskGroup() as group:
        task = group.create_task(worker.run())
        yield server
        task.cancel()
