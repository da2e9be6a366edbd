"""A `World` whose controllers see changes late and run at the same time, for properties that must hold at every step.

    def check(written: Written) -> None:
        assert len(w.of(PODS)) <= 3

    w = Lagging(replicaset.CONTROLLER, seed=seed, check=check)
    w.put(REPLICA_SETS, ...)  # users and kubelets write as in any World
    w.run(20)                 # 20 random steps, which may end in the middle of a plan
    w.put(REPLICA_SETS, ...)
    w.settle()                # random steps until nothing is left

A step delivers changes to one view, plans one key, or sends one write of a plan. The rules are the runner's:

- Each controller has its own view of each kind. A view gets its changes in order; views are not in step.
- A key has one plan at a time. Its groups are written in order, the writes of a group in any order, and no group
  follows a failure.
- A key is planned again only when the views have its own successful writes: their revision or, for a deletion, the
  end of the uid. Nothing is promised about the writes of other keys.
- A status that no later write relies on may be left out, and is then planned again.
- Questions get the server's current state.
"""

import copy
import json
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from knarr._core import View
from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.declare import Controller, bind_views, keys_to_wake, subscribe, view_requirements
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Every

from tests.unit.controllers.support import Refused, World

Objects = dict[tuple[Resource, str, str], Object]
Key = tuple[str, str]  # a controller's name, and one of its keys

_SPEEDS = (0.02, 0.3, 1.0, 1.0, 5.0)  # how likely a kind of step is, compared with the others
_SPEED_CHANGE = 0.03  # the chance per step that all speeds are drawn again
_STATUS_LEFT_OUT = 0.2
_STEPS_PER_ROUND = 100


@dataclass(frozen=True)
class Written:
    """A write that the server has accepted. The world already contains its result."""

    controller: str
    key: str
    write: Write
    _before: Objects
    _seen: Objects

    def before(self, resource: Resource) -> list[Object]:
        """The server's objects just before the write."""
        return [item for (found, _, _), item in self._before.items() if found == resource]

    def seen(self, resource: Resource) -> list[Object]:
        """The objects in the controller's view when it made the plan."""
        return [item for (found, _, _), item in self._seen.items() if found == resource]


@dataclass
class _Feed:
    """One controller's view of one kind. pending: the changes that are on their way."""

    view: View
    pending: deque[tuple[str, Object]] = field(default_factory=deque)
    objects: Objects = field(default_factory=dict)

    def has(self, revision: int, uid: str) -> bool:
        if not uid:
            return self.view.revision() >= revision
        metas = (item["metadata"] for item in self.objects.values())
        return all("deletionTimestamp" in meta for meta in metas if meta["uid"] == uid)


@dataclass
class _Running:
    """A plan that is being executed. error: its first failure; reported: `plan.failed` was already asked."""

    plan: Plan
    writes: list[Write]
    seen: Objects
    error: str = ""
    reported: bool = False


class Lagging(World):
    """seed: decides the order of all steps. check: called after each accepted write of a controller. failures: the
    chance that the server refuses a write; a test may change it at any time. The views of the kinds in `stalled` get
    their changes only after the kind has left it."""

    def __init__(
        self,
        *controllers: Controller,
        seed: int,
        check: Callable[[Written], None] = lambda _: None,
        failures: float = 0.0,
        settings: dict[str, Any] | None = None,
    ) -> None:
        super().__init__(settings=settings)
        self.controllers = {controller.name: controller for controller in controllers}
        self.rng = random.Random(seed)
        self.check = check
        self.failures = failures
        self._feeds: dict[tuple[str, Resource], _Feed] = {}
        self._running: dict[Key, _Running] = {}
        self._expected: dict[Key, list[tuple[_Feed, int, str]]] = {}
        self._timers: dict[Key, datetime] = {}
        self._speeds: dict[object, float] = {}
        self._writes = 0
        for controller in controllers:
            sources = {
                resource: View(fields, indexes=indexes, label_index=labels)
                for resource, (fields, indexes, labels) in view_requirements([controller]).items()
            }
            self._feeds |= {(controller.name, resource): _Feed(view) for resource, view in sources.items()}
            self.views[controller.name] = bind_views(controller, sources, settings)
            self.subscriptions += [(controller, *entry) for entry in subscribe(controller, sources)]
            self._again |= {(controller.name, key) for key in controller.initial}

    def run(self, steps: int) -> bool:
        """Take this many random steps. Returns False if there was nothing left to do before that."""
        for _ in range(steps):
            choices = self._choices()
            if not choices:
                return False
            if self.rng.random() < _SPEED_CHANGE:
                self._speeds.clear()
            for kind, _ in choices:
                if kind not in self._speeds:
                    self._speeds[kind] = self.rng.choice(_SPEEDS)
            ((_, take),) = self.rng.choices(choices, [self._speeds[kind] for kind, _ in choices])
            take()
        return True

    def settle(self, rounds: int = 200) -> int:
        """Take steps until none is left. Returns the number of writes that were sent. Time stands still."""
        before = self._writes
        assert not self.run(rounds * _STEPS_PER_ROUND), f"not settled after {rounds * _STEPS_PER_ROUND} steps"
        return self._writes - before

    def told_any(self) -> bool:
        return bool(self._choices())

    def advance(self, seconds: float) -> None:
        """Let time pass, and queue the keys whose `requeue_after` is over."""
        self.now += timedelta(seconds=seconds)
        self._again |= {key for key, at in self._timers.items() if at <= self.now}
        self._timers = {key: at for key, at in self._timers.items() if at > self.now}

    def _choices(self) -> list[tuple[object, Callable[[], None]]]:
        """The possible steps, each with what determines its speed."""
        choices: list[tuple[object, Callable[[], None]]] = []
        for (name, resource), feed in self._feeds.items():
            if feed.pending and resource not in self.stalled:
                choices.append(((name, resource), partial(self._deliver, name, resource)))
        for key in sorted(self._again):
            if key not in self._running and all(feed.has(*what) for feed, *what in self._expected.get(key, ())):
                choices.append((("plan", *key), partial(self._begin, key)))
        return choices + [(("write", key[0]), partial(self._send, key)) for key in self._running]

    def _tell(self, resource: Resource, kind: str, item: Object) -> None:
        item = copy.deepcopy(item)
        for (_, watched), feed in self._feeds.items():
            if watched == resource:
                feed.pending.append((kind, item))

    def _deliver(self, name: str, resource: Resource) -> None:
        feed = self._feeds[name, resource]
        for _ in range(self.rng.choice((1, self.rng.randint(1, len(feed.pending))))):
            kind, item = feed.pending.popleft()
            feed.view.chunk(json.dumps({"type": kind, "object": item}).encode() + b"\n")
            where = (resource, item["metadata"].get("namespace", ""), item["metadata"]["name"])
            feed.objects[where] = item
            if kind == "DELETED":
                del feed.objects[where]
        for controller, watched, subscription, wakes in self.subscriptions:
            if (controller.name, watched) == (name, resource) and (keys := feed.view.take(subscription)):
                if isinstance(wakes, Every):
                    keys = keys_to_wake(wakes, self.views[name][wakes.row])
                if wakes.only_if is not None:
                    keys = [key for key in keys if wakes.only_if(self.views[name], key)]
                self._again |= {(name, key) for key in keys}

    def _begin(self, key: Key) -> None:
        self._again.remove(key)
        self._expected.pop(key, None)
        plan = self.plan(*key)
        self.events += [(event.reason, event.message) for event in plan.events]
        if plan.requeue_after is not None:
            at = self.now + timedelta(seconds=plan.requeue_after)
            self._timers[key] = min(at, self._timers.get(key, at))
        writes = [write for write in plan.writes if write.subresource != "status"]
        last = max((write.group for write in writes), default=0)
        statuses = [write for write in plan.writes if write.subresource == "status"]
        if statuses and all(write.group >= last for write in statuses) and self.rng.random() < _STATUS_LEFT_OUT:
            self._again.add(key)
        else:
            writes += statuses
        if writes:
            feeds = (feed for (name, _), feed in self._feeds.items() if name == key[0])
            seen = {where: item for feed in feeds for where, item in feed.objects.items()}
            self._running[key] = _Running(plan, self._ordered(writes), seen)

    def _ordered(self, writes: list[Write]) -> list[Write]:
        return sorted(writes, key=lambda write: (write.group, self.rng.random()))

    def _send(self, key: Key) -> None:
        running = self._running[key]
        write = running.writes.pop(0)
        before = dict(self.objects)
        self._writes += 1
        try:
            if self.rng.random() < self.failures:
                raise Refused("quota exceeded")
            answer = self.write(write)
        except Refused as error:
            self._again.add(key)
            running.error = running.error or str(error)
            running.writes = [other for other in running.writes if other.group == write.group]
        else:
            self._accepted(key, write, answer)
            self.check(Written(*key, write, before, running.seen))
        if not running.writes and running.error not in ("", "conflict") and not running.reported:
            running.reported = True
            running.writes = self._ordered(running.plan.failed(running.error)) if running.plan.failed else []
        if not running.writes:
            del self._running[key]

    def _accepted(self, key: Key, write: Write, answer: Object) -> None:
        if not answer:  # it was already gone, or existed already
            return
        if (feed := self._feeds.get((key[0], write.resource))) is not None:
            what = (0, write.uid) if write.verb == "delete" else (int(answer["metadata"]["resourceVersion"]), "")
            self._expected.setdefault(key, []).append((feed, *what))
        if write.on_success is not None:
            message = write.on_success.message.replace("{name}", answer["metadata"]["name"])
            self.events.append((write.on_success.reason, message))
