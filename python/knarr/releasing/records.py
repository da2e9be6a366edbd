"""The record of a release that has not succeeded yet: a Lease in each of its namespaces.

The running command holds the Lease as a lock, so releases that share an object run one at a time. The Lease stays if
the command is killed or leaves a failed release in place. The next release of the same objects then learns from the
Lease what worked before.
Leases are used because the history does not record them, and a namespace's `admin` may write them.
"""

import json
import os
import random
import sys
import threading
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Any, Final, Literal, get_args

from knarr.client.errors import AlreadyExists, ApiError, Conflict, Forbidden, NotFound
from knarr.client.history import Change
from knarr.client.http import HttpClient
from knarr.client.origin import own_origin
from knarr.client.protocol import Preconditions
from knarr.client.resources import LEASES
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef
from knarr.kits.objects import Object, annotations_of, at, name_of, namespace_of, uid_of
from knarr.kits.system.paths import short_id
from knarr.kits.text.timestamps import format_micro_time, seconds_or_zero
from knarr.releasing.earlier_runs import Note
from knarr.undo.objects import Key
lazy from knarr.kits.system.process import Process, boot_id

RELEASE: Final = "knarr.dev/release"  # the label of such a Lease, and the annotation with its record
_OBJECTS: Final = "knarr.dev/release-objects"
_PROCESS: Final = "knarr.dev/release-process"
LEASE_SECONDS: Final = 10
_RENEW_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 0.3

Stage = Literal["preparing", "switching", "watching", "failed", "going-back"]


@dataclass(slots=True, kw_only=True)
class WayBack:
    """What another command needs in order to finish a rollback.

    failure: the message of the failure. request: a digest of what has failed; empty once the user has got the report.
    switched: the workloads whose pods get other addresses.
    reloaded: the template's digest of each workload that a controller will restart for its earlier configuration.
    only: the workloads that go back; empty if the whole release does. staying: the objects that do not go back.
    """

    failure: str = ""
    request: str = ""
    switched: list[str] = field(default_factory=list)
    reloaded: dict[str, str] = field(default_factory=dict)
    only: list[str] = field(default_factory=list)
    staying: list[str] = field(default_factory=list)
    is_undone: bool = False

    def staying_among(self, changes: Sequence[Change]) -> set[Key]:
        return {key for key in map(Key.of_change, changes) if key.arguments in self.staying}


@dataclass(slots=True, kw_only=True)
class Record:
    """The record of a release.

    session: together with `user`, determines the id of the release's entry in the history.
    answers: how the entrances answered before the release; only probes.py reads this field.
    working: the workloads that worked before the release.
    steady: those of them that had not crashed lately.
    started: the workloads to which the release has given new pods.
    claims: the claims that existed before the release, as NAMESPACE/NAME; None if they could not be listed.
    hold: why a rollback is not safe; "" if it is safe.
    request: a digest of the command and its objects.
    notes: see earlier_runs.py.
    restart_time: what a restart of a proxy writes into its template. So a repeated restart changes nothing.
    """

    user: str
    session: str
    stage: Stage = "preparing"
    answers: Any = None
    working: list[str] = field(default_factory=list)
    steady: list[str] = field(default_factory=list)
    started: list[str] = field(default_factory=list)
    claims: list[str] | None = None
    hold: str = ""
    request: str = ""
    notes: dict[str, Note] = field(default_factory=dict)
    restart_time: str = ""
    way_back: WayBack = field(default_factory=WayBack)
    renewed: float = 0.0


class Turn:
    """One command's lock on the objects of a release. Its methods raise ApiError."""

    def __init__(self, http: HttpClient, scope: Collection[ObjectRef], namespace: str, record: Record) -> None:
        self.record = record
        self.forbidden: set[str] = set()  # the namespaces in which the user may not keep a Lease
        self.is_lost = False  # Another command took over while this command was suspended or cut off.
        self._http = http
        self._name = f"knarr-release-{record.session[:8]}"
        self._objects = set(map(str, scope))
        self._namespaces = sorted({each.namespace for each in scope} - {""}) or [namespace]
        self._process = _own_process()
        self._own: dict[str, Object] = {}
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._seen: dict[tuple[str, str], float] = {}  # when each version of another Lease was first seen

    def take(self, wait: Callable[[str, float], object]) -> Record | None:
        """Acquire the lock. Returns an earlier command's record, which stays in the Lease until `record` is replaced.

        wait: called with the user of a running release and the seconds to sleep. It can raise an exception to give up.
        """
        fresh = self.record
        while True:
            rivals = self._overlapping_leases()
            if running := [each for each in rivals if self._is_held(each)]:
                wait(_record_in(running[0]).user, _POLL_SECONDS)
                continue
            left = max(map(_record_in, rivals), key=lambda each: each.renewed, default=None)
            left = left if left and left.stage != "preparing" else None
            self.record = left or fresh
            self.save()
            if set(map(_version, self._overlapping_leases())) <= set(map(_version, rivals)):
                break
            self._delete_own()  # Two commands started at once, and each may have seen the other.
            wait("", random.uniform(0, _POLL_SECONDS))
        for each in rivals:
            self._delete(each)
        threading.Thread(target=self._renew, name="release-lease", daemon=True).start()
        return left

    def save(self, *, is_held: bool = True) -> None:
        with self._lock:
            for namespace in self._namespaces:
                if not (self.is_lost or self._ended.is_set() or namespace in self.forbidden):
                    self._write(namespace, is_held)
            if not is_held:
                self._ended.set()

    def hand_back(self) -> None:
        """Release the lock, but keep the record for the next command. If this fails, the Lease expires instead."""
        with suppress(ApiError):
            self.save(is_held=False)
        self._ended.set()

    def drop(self) -> None:
        """Delete the record, because nothing is left to continue."""
        with self._lock, suppress(ApiError):
            self._ended.set()
            self._delete_own()

    def _renew(self) -> None:
        while not self._ended.wait(_RENEW_SECONDS):
            with suppress(ApiError):  # The command's other requests report a lost connection.
                self.save()

    def _write(self, namespace: str, is_held: bool) -> None:
        annotations = {RELEASE: json.dumps(asdict(self.record)), _OBJECTS: json.dumps(sorted(self._objects))}
        annotations[_PROCESS] = json.dumps(self._process)
        lease = {
            "metadata": {"name": self._name, "labels": {RELEASE: ""}, "annotations": annotations},
            "spec": {
                "holderIdentity": own_origin().login if is_held else "",
                "leaseDurationSeconds": LEASE_SECONDS,
                "renewTime": format_micro_time(time.time()),
            },
        }
        if namespace in self._own:
            try:
                finish(self._http.patch(LEASES, self._name, lease, namespace))
            except NotFound:
                self.is_lost = True
            return
        try:
            self._own[namespace] = finish(self._http.create(LEASES, lease, namespace))
        except AlreadyExists:  # The response to an earlier attempt was lost.
            self._own[namespace] = finish(self._http.get(LEASES, self._name, namespace))
        except NotFound:  # The release itself may create the namespace.
            pass
        except Forbidden:
            self.forbidden.add(namespace)

    def _overlapping_leases(self) -> list[Object]:
        found = []
        for namespace in self._namespaces:
            with suppress(Forbidden):
                found += finish(self._http.list(LEASES, namespace, label_selector=RELEASE))["items"]
        return [each for each in found if name_of(each) != self._name and self._objects & _objects_in(each)]

    def _is_held(self, lease: Object) -> bool:
        """Whether the Lease is still held.

        The Lease's `renewTime` is trusted only if the holder is on this host, and so has the same clock. Otherwise the
        Lease expires only after this command has seen it unchanged for LEASE_SECONDS.
        """
        if _has_died(_json_in(lease, _PROCESS), self._process):
            return False
        holder = at(lease, "spec", "holderIdentity")
        age = time.time() - seconds_or_zero(at(lease, "spec", "renewTime"))
        unchanged = time.monotonic() - self._seen.setdefault(_version(lease), time.monotonic())
        return bool(holder) and max(unchanged, age if holder == own_origin().login else 0) < LEASE_SECONDS

    def _delete_own(self) -> None:
        while self._own:
            self._delete(self._own.popitem()[1])

    def _delete(self, lease: Object) -> None:
        only_this = Preconditions(uid_of(lease))
        with suppress(NotFound, Conflict, Forbidden):
            finish(self._http.delete(LEASES, name_of(lease), namespace_of(lease), preconditions=only_this))


def _own_process() -> dict[str, Any] | None:
    """This process, and a digest of the place in which its pid has a meaning. None on a system without /proc."""
    if sys.platform != "linux":
        return None
    if (process := Process.of(os.getpid())) is None:
        return None
    # The user counts too, because /proc may hide the processes of others.
    place = short_id(boot_id(), os.readlink("/proc/self/ns/pid"), str(os.geteuid()))
    return {"place": place, "pid": process.pid, "started": process.started}


def _has_died(holder: Any, own: dict[str, Any] | None) -> bool:
    """Whether the process that holds a Lease is known to have ended."""
    if not (own and isinstance(holder, dict) and holder.get("place") == own["place"]):
        return False
    return Process.from_json(holder) is None


def _version(lease: Object) -> tuple[str, str]:
    return uid_of(lease), lease["metadata"]["resourceVersion"]


def _json_in(lease: Object, annotation: str) -> Any:
    try:
        return json.loads(annotations_of(lease).get(annotation, ""))
    except ValueError, RecursionError:
        return None


def _objects_in(lease: Object) -> set[str]:
    found = _json_in(lease, _OBJECTS)
    return set(map(str, found)) if isinstance(found, list) else set()


def _record_in(lease: Object) -> Record:
    """Parse the record in a Lease.

    Others may write Leases too, so the record may be malformed. A malformed record means that there is no release to
    continue.
    """
    match _json_in(lease, RELEASE):
        case {
            "user": str(user),
            "session": str(session),
            "stage": stage,
            "answers": answers,
            "working": list(working),
            "started": list(started),
            "hold": str(hold),
            "claims": list() | None as claims,
            **rest,
        } if stage in get_args(Stage) and session.isascii() and session.replace("-", "").isalnum():
            return Record(
                user=user,
                session=session,
                stage=stage,
                answers=answers,
                request=str(rest.get("request", "")),
                working=list(map(str, working)),
                started=list(map(str, started)),
                hold=hold,
                claims=claims and list(map(str, claims)),
                steady=_texts(rest.get("steady")),
                notes={key: Note.from_json(each) for key, each in _mapping(rest.get("notes")).items()},
                restart_time=str(rest.get("restart_time", "")),
                way_back=_way_back_in(_mapping(rest.get("way_back"))),
                renewed=seconds_or_zero(at(lease, "spec", "renewTime")),
            )
    return Record(user="", session="")


def _way_back_in(fields: dict[str, Any]) -> WayBack:
    return WayBack(
        failure=str(fields.get("failure", "")),
        request=str(fields.get("request", "")),
        switched=_texts(fields.get("switched")),
        reloaded={name: str(digest) for name, digest in _mapping(fields.get("reloaded")).items()},
        only=_texts(fields.get("only")),
        staying=_texts(fields.get("staying")),
        is_undone=bool(fields.get("is_undone")),
    )


def _texts(value: Any) -> list[str]:
    return list(map(str, value)) if isinstance(value, list) else []


def _mapping(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
