"""An operator's real runner and views, on a server in memory. Use it with `@on_jumping_clock`."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from copy import deepcopy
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

LATENCY = 0.001


class Server:
    """Stores objects, and sends each change to the views. A write replaces the top-level fields that it names."""

    transport = SimpleNamespace(warnings=list)

    def __init__(self, controller):
        self.objects = {}
        self.revision = 0
        self.writes = []  # When the operator has changed which object.
        self.events = []
        self.failures = []
        self.sources = {
            resource: Source(self, resource, View(fields, indexes=indexes, label_index=labels))
            for resource, (fields, indexes, labels) in view_requirements([controller]).items()
        }

    def put(self, resource, name, namespace="default", **fields):
        key = (resource, namespace if resource.namespaced else "", name)
        before = self.objects.get(key)
        item = deepcopy(before) or {"metadata": {"name": name, "namespace": key[1], "uid": f"u{self.revision}"}}
        item |= fields | {"metadata": item["metadata"] | fields.get("metadata", {})}
        if item != before:
            self.objects[key] = item
            self._send(resource, "MODIFIED" if before else "ADDED", item)
        return self.objects[key]

    def remove(self, resource, name, namespace="default"):
        self._send(resource, "DELETED", self.objects.pop((resource, namespace, name)))

    def _send(self, resource, kind, item):
        self.revision += 1
        item["metadata"]["resourceVersion"] = str(self.revision)
        line = json.dumps({"type": kind, "object": item}).encode() + b"\n"
        self.sources[resource].view.chunk(line)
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
        name = name or body["metadata"].get("name") or f"generated-{self.revision}"
        before = self.revision
        if method != "DELETE":
            metadata = self.put(resource, name, namespace, **deepcopy(body))["metadata"]
        elif item := self.objects.get((resource, namespace, name)):
            metadata = item["metadata"]
            self.remove(resource, name, namespace)
        else:
            return NotFound(404, "NotFound", name)
        if self.revision != before:
            self.writes.append((elapsed(), name))
        return Written(name, metadata["uid"], int(metadata["resourceVersion"]))


@asynccontextmanager
async def operating(controller):
    """Yields the server."""
    server = Server(controller)
    operator = running.Operator([controller], Connection(("http://127.0.0.1:1",)), "")
    operator.on_failure = lambda _controller, _key, error: server.failures.append(str(error))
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
