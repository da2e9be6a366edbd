"""Cuts a command off after each of its writes in turn, runs it again, and compares the end with an undisturbed run."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from knarr.client import resources
from knarr.client.errors import ConnectionFailed
from knarr.client.history import read_changes
from knarr.client.wire import Blocking, finish
from knarr.kits.objects import at, is_terminating, name_of
from knarr.releasing import ReleaseFailed, records

_AT_ONCE = 6


class Killed(BaseException):
    pass


def lost_connection():
    return ConnectionFailed("connection reset")


WAYS = (Killed, KeyboardInterrupt, lost_connection)


class CuttingWire(Blocking):
    """Raises an error when its nth write has reached the server. Only after Ctrl-C do later requests get through."""

    def __init__(self, writes=-1, error=lost_connection, *, counts_leases=True):
        self._counts_leases = counts_leases
        self.count = 0
        self._writes = writes
        self._error = error

    @property
    def has_cut(self):
        return 0 <= self._writes <= self.count

    async def do(self, method, /, *arguments, **options):
        if self.has_cut and self._error is not KeyboardInterrupt:
            raise lost_connection()
        result = await super().do(method, *arguments, **options)
        is_counted = self._counts_leases or "/leases" not in str(arguments[1:2])
        if not self.has_cut and is_counted and _is_write(*arguments[:3], result=result):
            self.count += 1
            if self.has_cut:
                raise self._error()
        return result


def _is_write(verb="GET", path="", body=None, *, result):
    """Whether a request has changed an object, or has recorded a new stage of the release."""
    if verb not in ("POST", "PUT", "PATCH", "DELETE") or any(each in path for each in ("dryRun", "reviews", "/knarr/")):
        return False
    if "/leases" in path:
        is_last = verb == "DELETE" or not at(body, "spec", "holderIdentity")  # Only the report is still to come.
        return not is_last and threading.current_thread().name != "release-lease"
    sent, stored = (
        at(each, "metadata", "resourceVersion") if isinstance(each, dict) else "" for each in (body, result)
    )
    return not sent or sent != stored


def hurry(monkeypatch):
    """Wait for no outage, and treat the holder of each Lease as dead, although it is this very process."""
    monkeypatch.setattr(records, "_has_died", lambda *_: True)
    monkeypatch.setattr("knarr.releasing.switching.OUTAGE_SECONDS_MAX", 0)


def end_state(http, namespace):
    """The images of the workloads, how often each got new pods, and how often each Job was started."""
    workloads = (
        each
        for resource in (resources.DEPLOYMENTS, resources.JOBS)
        for each in finish(http.list(resource, namespace))["items"]
        if not is_terminating(each)
    )
    images = {
        name_of(x): (_template(x)["spec"]["containers"][0]["image"], x["spec"].get("replicas")) for x in workloads
    }
    starts = Counter(
        each.typed_name
        for each in finish(read_changes(http, namespace=namespace, include="all"))
        if each.resource in ("deployments", "jobs") and each.after and _template(each.before) != _template(each.after)
    )
    return {"images": images, "starts": dict(starts)}


def _template(workload):
    return at(workload, "spec", "template")


def check_every_cut(new_trial, seed):
    """Returns the end of the undisturbed run.

    new_trial: sets up a namespace. It returns a function that runs the command with a wire and returns its exit code,
    and a function that describes the namespace.
    """

    def end_after(wire):
        run, describe = new_trial()
        with suppress(Killed, KeyboardInterrupt, ReleaseFailed, ConnectionFailed):
            code = run(wire)
        if wire.has_cut:
            code = run(Blocking())
        return describe() | {"code": code}

    undisturbed = CuttingWire()
    expected = end_after(undisturbed)
    wires = [CuttingWire(number, WAYS[(seed + number) % len(WAYS)]) for number in range(1, undisturbed.count + 1)]
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        ends = dict(enumerate(pool.map(end_after, wires), start=1))
    assert len(ends) > 2
    wrong = [f"after write {number}: {end}" for number, end in ends.items() if end != expected]
    assert not wrong, "\n".join([f"undisturbed: {expected}", *wrong])
    return expected
