"""The records of which a plan's report consists."""

from dataclasses import dataclass, field

from knarr.planning.harm_types import Impact


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class _Named:
    namespace: str
    kind: str
    name: str

    @property
    def title(self) -> str:
        """The object's name in messages, such as `Deployment default/web`."""
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}".strip()


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class ObjectChange(_Named):
    """An object that the command itself writes. action: create, update or delete.

    `fields` has a line for each field that an update changes. It never holds a Secret's value.
    """

    action: str
    fields: tuple[str, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class WorkloadChange(_Named):
    """What happens to the pods of one workload. `reasons` says why some stay Pending."""

    ready_before: int
    ready_lowest: int
    ready_after: int
    start: int = 0
    restart: int = 0
    move: int = 0
    stop: int = 0
    pending: int = 0
    reasons: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class Harm(_Named):
    """A bad consequence for one object. `type` is a machine-readable code, listed in docs/reference/plan.md.

    `is_removal`: the change itself removes all addresses that this harm is about.
    """

    type: str
    message: str
    impact: Impact = "lasting"
    is_removal: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class Unknown(_Named):
    """A consequence for one object that a plan cannot foresee. `type` is a machine-readable code.

    `stops_release`: a check that protects data or uptime could not be made, so a release refuses to begin.
    """

    type: str
    message: str
    stops_release: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class Unread:
    """A resource that the user may not read in `namespace`. The namespace "" means the cluster as a whole."""

    resource: str
    namespace: str
    consequence: str
