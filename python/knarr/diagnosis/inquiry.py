"""The state of one diagnosis: which objects were examined, and which causes were found."""

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal, NamedTuple, cast

from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Object, Resource
from knarr.client.workload_resources import workload_resources
from knarr.codec import json_loads
from knarr.conventions.faults import SEVERITIES, Finding, LastEdit, ObjectRef, Severity, ref_of
from knarr.conventions.workload_kinds import INTERMEDIATE_KINDS
from knarr.diagnosis.budget import TooMuchWork
from knarr.diagnosis.failures import describe_or_raise
from knarr.diagnosis.object_refs import ref_to, uid_or_name
from knarr.diagnosis.pod_facts import PodFactReader
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.reader import Reader
from knarr.kits.objects import controller_of, namespace_of
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import one_line

#: How long a controller may take to react, and how long a start may take, before either counts as trouble.
REACTION_SECONDS: Final = 30
START_SECONDS: Final = 300
CAUSES_MAX: Final = 50  # the maximum number of causes per object
_INTERMEDIATE: Final = workload_resources(INTERMEDIATE_KINDS)
_AFFECTED_MAX: Final = 20
_EVIDENCE_MAX: Final = 6


class Absent(NamedTuple):
    """An object that does not exist."""

    resource: Resource
    ref: ObjectRef


@dataclass(eq=False, slots=True)
class Cause:
    """A mutable `Finding` that is still collecting evidence."""

    severity: Severity
    reason: str
    message: str
    object: ObjectRef
    hint: str
    evidence: list[str]
    logs: list[str] = field(default_factory=list)
    affected: list[ObjectRef] = field(default_factory=list)
    related: list[Cause] = field(default_factory=list)  # underlying causes, reported with each duplicate
    port: Object | None = None  # set if the cause concerns only this port of a Service
    is_new: bool = True  # False for a duplicate, so that checks fetch its evidence only once
    missing: Absent | None = None  # the object whose absence is the cause
    history: Literal["related", "own", "none"] = "related"  # the objects whose edits may explain the cause
    is_dormant: bool = False  # whether the cause harms running pods only at their next start
    origin: Cause | None = None  # the original cause, if this is a copy with a lower severity
    oldest_pod: Object | None = None  # the oldest of the examined pods that have this cause
    # The first examined objects, other than pods, that have this cause. Dependents come before their owners.
    holders: list[Object] = field(default_factory=list)
    last_edit: LastEdit | None = None
    fields: Mapping[str, str] = field(default_factory=dict)
    explained_by: tuple[str, ...] = ()

    def set_missing(self, resource: Resource, name: str, namespace: str = "") -> None:
        """Record that the cause is the absence of this object, so that the history is searched for its deletion."""
        self.missing = Absent(resource, ref_to(resource, name, namespace))

    def add_examined(self, item: Object) -> None:
        """Record that the check of an object has found this cause."""
        self.affected.append(ref_of(item))
        if item["kind"] == "Pod":
            self.oldest_pod = min(self.oldest_pod or item, item, key=_creation_time)
        elif len(self.holders) < _AFFECTED_MAX:
            self.holders.append(item)

    def finding(self) -> Finding:
        affected = sorted(dict.fromkeys(self.affected), key=lambda each: each.kind == "Pod")
        return Finding(
            severity=self.severity,
            reason=self.reason,
            message=one_line(self.message),
            object=printable_ref(self.object),
            evidence=tuple(one_line(each) for each in list(dict.fromkeys(self.evidence))[:_EVIDENCE_MAX] if each),
            logs=tuple(map(one_line, self.logs)),
            hint=one_line(self.hint),
            affected=tuple(map(printable_ref, affected[:_AFFECTED_MAX])),
            affected_counts=Counter(each.kind for each in affected),
            last_edit=self.last_edit,
            fields=self.fields,
            explained_by=self.explained_by,
        )


def _creation_time(item: Object) -> str:
    return str(item["metadata"].get("creationTimestamp"))


class Verdict(NamedTuple):
    """The result of a check."""

    summary: str  # the object's state in a few words
    causes: Sequence[Cause] = ()
    conclusive: bool = True  # whether the absence of causes proves that the object is healthy
    notes: Sequence[str] = ()  # facts that say nothing about the object's health


Check = Callable[["Inquiry", Object], Awaitable[Verdict]]


class Inquiry:
    """The state of one diagnosis. `now` is a Unix time, and `examine` checks an object of any kind."""

    def __init__(self, reader: Reader, nodes: PodFactReader, now: float, examine: Check, may_connect: bool) -> None:
        self.reader = reader
        self.nodes = nodes
        self.may_connect = may_connect  # whether requests may be sent to pods
        self.now = now
        self.checked: dict[str, str] = {}  # the kind of each examined object, by uid
        self.covered: set[str] = set()  # the uids of owners whose check covers their Jobs and pods
        self._examine = examine
        self._verdicts: dict[str, Verdict] = {}
        self._computed: dict[Hashable, object] = {}
        self._causes: dict[Hashable, Cause] = {}
        self._by_object: dict[tuple[str, ObjectRef], list[Cause]] = {}

    async def check(self, item: Object) -> Verdict:
        """Examine an object, once."""
        uid = uid_or_name(item)
        if uid not in self._verdicts:
            # This placeholder ends the recursion if references form a cycle, as when a webhook blocks its own pods.
            self._verdicts[uid] = Verdict("")
            try:
                verdict = await self._examine(self, item)
            except BaseException as error:  # noqa: BLE001 - an error costs only this object
                verdict = Verdict("it could not be examined", [self._failure_cause(ref_of(item), error)])
            verdict = self._verdicts[uid] = verdict._replace(causes=self.bounded(ref_of(item), verdict.causes))
            for cause in verdict.causes:
                cause.add_examined(item)
            if verdict.conclusive or verdict.causes:
                self.checked[uid] = item["kind"]
        return self._verdicts[uid]

    async def isolated(self, where: ObjectRef, work: Awaitable[Iterable[Cause]]) -> list[Cause]:
        """Do work for an object outside its check. As in `check`, a failure becomes a cause for that object."""
        try:
            return self.bounded(where, await work)
        except BaseException as error:  # noqa: BLE001 - an error costs only this object
            return [self._failure_cause(where, error)]

    def bounded(self, where: ObjectRef, causes: Iterable[Cause]) -> list[Cause]:
        """Drop duplicates. If there are too many causes, keep the worst, and add a cause that says so."""
        found = list(dict.fromkeys(causes))
        if len(found) <= CAUSES_MAX:
            return found
        found.sort(key=lambda cause: SEVERITIES.index(cause.severity))
        kept = [cause for cause in found if cause.reason != "TooManyFindings"][: CAUSES_MAX - 1]
        return [*kept, self.too_many_causes(where, found[CAUSES_MAX - 1].severity)]

    def too_many_causes(self, where: ObjectRef, severity: Severity) -> Cause:
        text = f"{where.kind} {where.name} has more findings than are shown"
        cause = self.cause(severity, "TooManyFindings", text, where, hint="correct those that are shown, and ask again")
        cause.affected.append(where)
        return cause

    def _failure_cause(self, where: ObjectRef, error: BaseException) -> Cause:
        if not isinstance(error, TooMuchWork):
            return self.unexamined_cause(where, describe_or_raise(error))
        text = f"{where.kind} {where.name} was not examined, because that takes too many comparisons"
        evidence = "its namespace has very many selectors, labels or ports that apply to the same pods"
        cause = self.cause("unknown", "TooComplex", text, where, evidence, hint="ask about it alone, or about its pods")
        cause.affected.append(where)
        return cause

    def unexamined_cause(self, where: ObjectRef, error: str) -> Cause:
        text = f"{where.kind} {where.name} could not be examined"
        hint = "look for an unusual value in the object, and report this as a bug of knarr"
        cause = self.cause("unknown", "CheckFailed", text, where, error, hint=hint)
        cause.affected.append(where)
        return cause

    async def once[T](self, compute: Callable[..., Awaitable[T]], *arguments: Hashable) -> T:
        """Call `compute(self, *arguments)` once, and cache the result. This is for indexes that many checks use."""
        key = (compute, *arguments)
        if key not in self._computed:
            self._computed[key] = await compute(self, *arguments)
        return cast(T, self._computed[key])

    def guess(self, namespace: str, word: str, known: Collection[str]) -> str:
        """Like `did_you_mean`, but returns "" once the namespace has used up its budget for these costly searches."""
        return did_you_mean(word, known) if self.reader.budget.allows_guess(namespace, word, len(known)) else ""

    async def causes_of(self, items: Iterable[Object]) -> list[Cause]:
        return list(dict.fromkeys([cause for item in items for cause in (await self.check(item)).causes]))

    async def causes_of_pods(self, pods: Iterable[Pod]) -> list[Cause]:
        causes: dict[Cause, None] = {}
        for pod in pods:
            self.checked[pod.uid] = "Pod"
            if pod.encoded:
                verdict = self._verdicts.get(pod.uid) or await self.check(json_loads(pod.encoded))
                causes.update(dict.fromkeys(verdict.causes))
        return list(causes)

    def cause(
        self,
        severity: Severity,
        reason: str,
        message: str,
        where: ObjectRef,
        *evidence: str,
        hint: str = "",
        identity: Hashable = None,
    ) -> Cause:
        """Create a cause. If a duplicate exists, return the existing cause instead, and ignore `evidence`.

        Duplicates have the same message and the same object. If `identity` is given, the identity and the namespace are
        compared instead of the object.
        """
        key = (severity, reason, message, where if identity is None else (where.namespace, identity))
        if (known := self._causes.get(key)) is not None:
            known.is_new = False
            return known
        created = self._causes[key] = Cause(severity, reason, message, where, hint, list(evidence))
        self._by_object.setdefault((reason, where), []).append(created)
        return created

    def adopt(self, finding: Finding) -> Cause:
        """Convert a finding to a cause. Findings come from the detectors that are shared with other commands."""
        cause = self.cause(
            finding.severity, finding.reason, finding.message, finding.object, *finding.evidence, hint=finding.hint
        )
        cause.fields = finding.fields
        cause.explained_by = finding.explained_by
        return cause

    def softened(self, causes: Iterable[Cause], severity: Severity) -> list[Cause]:
        """Cap the causes at `severity`: replace each worse cause with a milder copy.

        The copy and the original share their list of affected objects.
        """
        found = []
        for cause in causes:
            if SEVERITIES.index(cause.severity) >= SEVERITIES.index(severity):
                found.append(cause)
                continue
            if (cause, severity) not in self._causes:
                self._causes[cause, severity] = replace(cause, severity=severity, origin=cause)
            found.append(self._causes[cause, severity])
        return found

    def known_causes(self, reason: str, where: ObjectRef) -> list[Cause]:
        """The causes with this reason that were found for an object so far."""
        return self._by_object.get((reason, where), [])

    def missing(self, resource: Resource, name: str, namespace: str, *evidence: str, hint: str) -> Cause:
        """Record that a referenced object does not exist."""
        where = ref_to(resource, name, namespace)
        message = f"{resource.kind} {name} does not exist"
        cause = self.cause("error", f"Missing{resource.kind}", message, where, *evidence, hint=hint)
        cause.set_missing(resource, name, namespace)
        return cause

    async def workload_of(self, item: Object) -> ObjectRef:
        """The workload that owns `item`, which is what a user would edit. Without an owner, `item` itself."""
        namespace, found = namespace_of(item), ref_of(item)
        for _ in range(2):  # a pod's ReplicaSet or Job, and then its owner
            if not (owner := controller_of(item)) or owner["kind"] == "Node":
                break
            found = ObjectRef(owner["apiVersion"], owner["kind"], namespace, owner["name"])
            resource = next((each for each in _INTERMEDIATE if found == ref_to(each, found.name, namespace)), None)
            parent = resource and await self.reader.get(resource, found.name, namespace, optional=True)
            if not parent:
                break
            item = parent
        return found

    def seconds_since(self, timestamp: Any) -> float:
        """Seconds since a timestamp, or 0 if it is missing."""
        return max(self.now - (seconds_or_zero(timestamp) or self.now), 0)

    def age(self, timestamp: Any) -> str:
        return duration(self.seconds_since(timestamp))

    def ago(self, seconds: float) -> str:
        """Format the age of a Unix time."""
        return f"{duration(max(self.now - seconds, 0))} ago"

    def severity(self, since: Any, grace_seconds: float, then: Severity = "unknown") -> Severity:
        """The severity of a wait: `progressing` for `grace_seconds` after `since`, and `then` afterwards."""
        return "progressing" if self.seconds_since(since) < grace_seconds else then


def has_error(causes: Iterable[Cause]) -> bool:
    return any(cause.severity == "error" for cause in causes)


def only_warnings(causes: Iterable[Cause]) -> bool:
    """Whether all causes are warnings. A warning cannot explain a failure."""
    return all(cause.severity == "warning" for cause in causes)


def is_in_progress(causes: Iterable[Cause]) -> bool:
    """Whether something is unfinished, and nothing has failed."""
    return {cause.severity for cause in causes} - {"warning"} == {"progressing"}


def printable_ref(ref: ObjectRef) -> ObjectRef:
    return ObjectRef(*map(one_line, ref))
