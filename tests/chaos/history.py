"""Records what writers and watchers saw, and checks it. Pure: it knows no server.

A writer repeatedly increments the number in its own object. Sometimes it deletes the object and creates it again
with the next number. It remembers the last acknowledged number and the last one that it tried. After a crash, the
object must contain one of the numbers from the acknowledged one on, because a write may succeed although its
response is lost.

For a watcher, over all its connections together, the numbers of one object and the revisions only increase, and
every acknowledged number appears exactly once.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from tests.support.polling import eventually


@dataclass(slots=True)
class Written:
    """One object as its writer knows it. acknowledged: number to the revision in the response; tried: the last number
    sent."""

    name: str
    acknowledged: dict[int, int] = field(default_factory=dict)
    tried: int = 0
    # its last acknowledged operation was a delete
    deleted: bool = False

    @property
    def last(self) -> int:
        return max(self.acknowledged, default=0)

    def check_read(self, number: int | None, unsettled: bool) -> list[str]:
        """Errors of a read after a crash. number: the object's value, None if it does not exist. unsettled: the last
        request got no response."""
        if number is None:
            gone = self.deleted or unsettled or not self.acknowledged
            return [] if gone else [f"{self.name}: gone, though {self.last} was acknowledged"]
        if number < self.last:
            return [f"{self.name}: holds {number}, though {self.last} was acknowledged"]
        if number > self.tried:
            return [f"{self.name}: holds {number}, but {self.tried} is the last that was sent"]
        return []


@dataclass(slots=True)
class Watched:
    """One watcher with all its connections. revision: the last one that it received, from which it resumes."""

    revision: int = 0
    seen: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    errors: list[str] = field(default_factory=list)
    reconnects: int = 0

    def take(self, event: dict[str, Any]) -> None:
        """One event of the stream."""
        kind, found = event["type"], event["object"]
        if kind == "ERROR":
            self.errors.append(f"the watch ended: {found.get('message')}")
            return
        revision = int(found["metadata"]["resourceVersion"])
        if kind == "BOOKMARK":
            self.revision = max(self.revision, revision)
            return
        if revision <= self.revision:
            self.errors.append(f"{found['metadata']['name']}: revision {revision} after {self.revision}")
        self.revision = revision
        if kind == "DELETED":
            return
        name, number = found["metadata"]["name"], int(found["data"]["number"])
        numbers = self.seen[name]
        if numbers and number <= numbers[-1]:
            self.errors.append(f"{name}: {number} after {numbers[-1]}")
        numbers.append(number)

    def check(self, objects: list[Written]) -> list[str]:
        """All errors. Called when there are no more writes and the watcher has caught up."""
        errors = list(self.errors)
        for written in objects:
            missing = set(written.acknowledged) - set(self.seen[written.name])
            if missing:
                errors.append(
                    f"{written.name}: {len(missing)} acknowledged numbers not seen, {sorted(missing)[:5]} among them"
                )
            invented = [number for number in self.seen[written.name] if number > written.tried]
            if invented:
                errors.append(f"{written.name}: {invented[:5]} were never sent")
        return errors


def catch_up(watched: list[Watched], revision: int) -> None:
    """Wait until all watchers have seen `revision`."""

    def check() -> bool:
        assert all(each.revision >= revision for each in watched), [each.errors for each in watched]
        return True

    eventually(check)
