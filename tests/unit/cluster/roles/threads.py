"""Lets the loops of threads and tasks run step by step."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace


class Stop:
    """Stands in for the event that ends a server. Each wait runs the next step, and the last one sets it."""

    def __init__(self, *steps):
        self.steps = list(steps)
        self.was_set = False  # By the code under test.
        self._has_ended = False

    def wait(self, _seconds):
        if self.steps and not self.was_set:
            self.steps.pop(0)()
        else:
            self._has_ended = True
        return self.is_set()

    def set(self):
        self.was_set = True

    def is_set(self):
        return self.was_set or self._has_ended


def idle():
    """A step in which nothing happens."""


def inline_thread(target, args=(), **_options):
    return SimpleNamespace(start=lambda: target(*args), join=lambda *_: None, ident=None)


async def settle():
    """Lets tasks that need no I/O run until they wait."""
    for _ in range(25):
        await asyncio.sleep(0)


@asynccontextmanager
async def running(coroutine):
    task = asyncio.ensure_future(coroutine)
    try:
        await settle()
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])
    assert task.cancelled() or task.result() is None


class Informers:
    """Stands in for the class `Informer`, and passes objects to the sinks of those that run."""

    def __init__(self):
        self.sinks = {}
        self._version = 0

    def __call__(self, _client, resource, sink, **_selection):
        async def run():
            self.sinks[resource.plural] = sink
            try:
                await asyncio.Event().wait()
            finally:
                del self.sinks[resource.plural]

        return SimpleNamespace(run=run)

    async def put(self, plural, name, namespace="kube-system", **fields):
        self._version += 1
        metadata = {"name": name, "namespace": namespace, "uid": "1", "resourceVersion": str(self._version)}
        self.sinks[plural]._put(fields | {"metadata": metadata})
        await settle()

    async def delete_all(self, plural):
        self.sinks[plural].begin()
        self.sinks[plural].finish("")
        await settle()
