"""Keys that identify objects, and accessors that several modules need."""

from dataclasses import dataclass, field
from typing import Final

from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.history import Change
from knarr.client.moments import local_time
from knarr.client.protocol import Resource
from knarr.client.resources import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.kits.text.wording import command

UNDO_COMMAND: Final = "knarr undo"  # The history shows the writes of an undo with this command.
#: Ends the history's name for the command with which a failed release restarts proxies after its rollback.
RESTART_SUFFIX: Final = " (restart after going back)"


@dataclass(frozen=True, slots=True)
class Key:
    """The name of an object, whichever uid it has."""

    group: str
    plural: str
    namespace: str
    name: str
    kind: str = field(default="", compare=False)

    @classmethod
    def of(cls, resource: Resource, namespace: str, name: str) -> Key:
        return cls(resource.group, resource.plural, namespace, name, resource.kind)

    @classmethod
    def of_change(cls, change: Change) -> Key:
        return cls(change.group, change.resource, change.namespace, change.name, change.kind)

    def is_a(self, *resources: Resource) -> bool:
        return any((self.group, self.plural) == (each.group, each.plural) for each in resources)

    @property
    def is_custom(self) -> bool:
        return self.group not in BUILT_IN_GROUPS

    @property
    def group_resource(self) -> str:
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}" if self.namespace else self.name

    @property
    def arguments(self) -> str:
        """The words that name the object in a command for the user to paste."""
        words = command("{}/{}", self.group_resource, self.name)
        return words + command(" -n {}", self.namespace) if self.namespace else words

    def __str__(self) -> str:
        return f"{self.kind or self.group_resource} {self.full_name}"


def is_kept(key: Key) -> bool:
    """Whether an object stays when the release that created it goes back, because its deletion could delete data."""
    return key.is_a(NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES)


def is_by_undo(change: Change) -> bool:
    return change.command.startswith(f"{UNDO_COMMAND} ")


def undone_entry(change: Change) -> str:
    """If this change is part of an undo, the id of the undone entry. Otherwise ""."""
    return change.command.removeprefix(f"{UNDO_COMMAND} ").partition(" ")[0] if is_by_undo(change) else ""


def author_of(change: Change | None) -> str:
    """A change's author in words, such as `by ann at 2026-11-23T20:24:18Z (entry 3f2a9c01be)`."""
    if change is None:
        return "by a controller, or in a gap of the history"
    entry = f" (entry {change.entry})" if change.entry else ""
    return f"by {change.user or 'an unknown user'} at {local_time(change.time)}{entry}"
