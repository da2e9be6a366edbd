"""What a caller gives to the transaction: its objects, its steps, and the user's options."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from threading import Event
from typing import Final, Literal, Protocol

from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object
from knarr.planning.report import PlanReport
from knarr.planning.writes import Write
lazy from knarr.planning.rehearsal import Rehearsal
lazy from knarr.releasing.earlier_runs import EarlierRuns

TIMEOUT_SECONDS: Final = 600.0
WATCH_SECONDS: Final = 10.0

#: When to roll back a failed release. `safe` rolls back unless a new version has used a volume, or a migration has run.
Rollback = Literal["safe", "always", "never"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The user's options for a release.

    timeout_seconds: for the preparation and the switch together. A rollback gets at least the default.
    accept: the impacts and types of harm that do not stop the release, as for `knarr plan`.
    say: gets lines of progress; warn gets warnings, without a prefix. Any thread may call them.
    stop: another thread sets it to interrupt the release, which then raises KeyboardInterrupt.
    """

    timeout_seconds: float = TIMEOUT_SECONDS
    watch_seconds: float = WATCH_SECONDS
    accept: Collection[str] = ()
    rollback: Rollback = "safe"
    say: Callable[[str], object] = lambda text: None
    warn: Callable[[str], object] = lambda text: None
    stop: Event = field(default_factory=Event)

    @property
    def accepts_other_answers(self) -> bool:
        """Whether an entrance may answer worse than before, as when a page is removed on purpose."""
        return not {"entrance", "entrance-closed", "no-endpoints", "lasting"}.isdisjoint(self.accept)


class Switch(Protocol):
    """What the steps of a change can use. Each method raises Fault and ApiError."""

    @property
    def seconds_left(self) -> float: ...

    def gated(self, item: Object) -> Object:
        """The object to write in place of `item`. If `item` needs a gate, this is a copy with the gate's annotation."""

    def note_written(self, item: Object) -> None:
        """Pass on the server's response to the write of a Job or a namespace.

        A Job may end and be deleted before it is read back. A new namespace needs the release's Lease.
        """

    def check(self, workloads: Sequence[Object]) -> None:
        """Fail if the new pods of these written workloads clearly cannot work.

        A caller that has its own wait loop should call this method often.
        """

    def wait(self, workloads: Sequence[Object], meanwhile: Callable[[], object] = ...) -> None:
        """Wait until these workloads have rolled out, and these Jobs are complete."""

    def has_ready_pod(self, workload: Object) -> bool:
        """Whether one of a workload's new pods was ready when `check` or `wait` last looked."""

    def sleep(self, seconds: float) -> None: ...


class Change(ABC):
    """One release. The transaction calls `writes`, `rehearse` and `review`, and then the three steps.

    The steps are `start`, `route` and `remove`. A step may raise Fault, ApiError or any other Exception. The release is
    then rolled back.
    """

    #: The command, for the history.
    command: str
    #: The default namespace. If the user may not read all namespaces, a plan's copy begins with this one.
    namespace: str
    #: Whether to keep a failed release that has only created objects, so that its user can examine it.
    keeps_first_release: bool = False
    #: Whether the caller has brought the images to their nodes already.
    has_images: bool = False
    #: Whether an entrance must answer even if it did not before the release.
    is_strict: bool = False
    #: Whether the change's steps tell the user when a workload is ready.
    shows_progress: bool = False
    #: The entrances that gave 502 or 504 before the release, and still do. Set when the release has succeeded.
    bad_gateways: Sequence[str] = ()

    @abstractmethod
    def wanted(self) -> Sequence[Object]:
        """The objects as the user has given them, with their namespaces. They do not depend on the live objects."""

    @abstractmethod
    def writes(self, earlier: EarlierRuns) -> Sequence[Write]:
        """The change's objects, including unchanged ones, with `apiVersion`, `kind` and `metadata.namespace`.

        `before` is the live object, or None. `after` is the result of a dry run if that is possible, and otherwise the
        object as it will be sent; None for a removal. A Job that is replaced has no uid in `after`, or a new uid.
        Each write is marked by `earlier`. Each call reads the cluster anew.
        """

    @abstractmethod
    def rehearse(self, rehearsal: Rehearsal) -> None:
        """Make the whole change on the plan's copy. This runs in another thread, and may run more than once."""

    def review(self, report: PlanReport) -> PlanReport:
        """Add the harms that only the caller can see. The objects must keep their kinds and names."""
        return report

    @abstractmethod
    def start(self, switch: Switch) -> None:
        """Write the workloads and what they need, and wait until they work."""

    @abstractmethod
    def route(self, switch: Switch) -> None:
        """Write the Services, routes and policies that `start` has not written."""

    @abstractmethod
    def remove(self, switch: Switch) -> None:
        """Delete the objects that are no longer part of the release. The entrances have answered by now."""

    def title(self, ref: ObjectRef) -> str:
        """How messages name an object."""
        return str(ref)

    def position(self, ref: ObjectRef) -> str:
        """Where the user wrote an object, such as `app.yaml, line 12`; "" if that is not known."""
        return ""

    def is_migration(self, job: Object) -> bool:
        """Whether a rollback is unsafe after this Job has run."""
        return True

    def must_complete(self, job: Object) -> bool:
        """Whether the release works only when this Job is complete."""
        return True

    def clients(self) -> list[Object]:
        """The running workloads that the release may restart if they have cached the address of a replaced pod."""
        return []

    def must_follow(self, client: Object, replaced: Sequence[Object]) -> bool:
        """Whether `client` is known to cache the address of a workload in `replaced`, and so needs a restart."""
        return False

    def restart_warning(self, client: Object) -> str:
        """The warning to show when `client`, a workload from `clients`, has stopped answering."""
        return f"{self.title(ref_of(client))} is restarted, because it may have kept the address of a replaced pod"

    def must_stay(self, workload: Object) -> bool:
        """Whether the user has asked to leave a failed release of this workload in place."""
        return False

    def may_go_back(self, workload: Object) -> bool:
        """Whether the user has asked to roll this workload back even after it has written data."""
        return False
