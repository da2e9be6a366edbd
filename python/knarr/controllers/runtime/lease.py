"""Leader election by a Lease, for controllers that run against a stock control plane.

A candidate takes over once the Lease has been unchanged for its whole duration, measured by the candidate's own clock.
The holder renews the Lease every two seconds. If renewals fail for ten seconds, the holder stops working, before anyone
else can take over. These times, and the algorithm, are those of client-go `tools/leaderelection`.
"""

import asyncio
import signal
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime
from typing import Any, Final

from knarr.client.errors import AlreadyExists, ApiError, Conflict, Forbidden, Invalid, NotFound
from knarr.client.protocol import Client, Object
from knarr.client.resources import LEASES
from knarr.kits.log_format import library_logger
from knarr.kits.text.timestamps import format_micro_time

_log = library_logger(__name__)

LEASE_NAMESPACE: Final = "kube-system"
DURATION_SECONDS: Final = 15
_RENEW_DEADLINE: Final = 10.0  # seconds
_RETRY: Final = 2.0  # seconds


class LostLease(Exception):
    """Another process holds the Lease, or a renewal did not succeed in time. The controllers have stopped."""


def stop_on_signals() -> asyncio.Event:
    stop = asyncio.Event()
    if threading.current_thread() is threading.main_thread():  # no other thread gets signals
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, stop.set)
    return stop


async def run_as_leader(
    election: Election | None, stop: asyncio.Event, work: Callable[[], Coroutine[Any, Any, None]]
) -> None:
    """Run `work` until `stop` is set. With an `election`, acquire and hold its Lease for the work. Raises LostLease,
    and whatever `work` raises."""
    tasks: list[asyncio.Task[None]] = []
    try:
        if election is not None:
            if not await _run_until_stopped(stop, election.acquire()):
                return
            tasks.append(asyncio.create_task(election.hold()))
        tasks.append(asyncio.create_task(work()))
        stopping = asyncio.create_task(stop.wait())
        done, _ = await asyncio.wait([*tasks, stopping], return_when=asyncio.FIRST_COMPLETED)
        stopping.cancel()
        for task in done - {stopping}:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if election is not None:
            await election.release()


async def _run_until_stopped(stop: asyncio.Event, work: Coroutine[Any, Any, None]) -> bool:
    """Run `work` until it ends or `stop` is set. Returns whether it ended."""
    task, stopping = asyncio.create_task(work), asyncio.create_task(stop.wait())
    await asyncio.wait([task, stopping], return_when=asyncio.FIRST_COMPLETED)
    ended = task.done()
    for pending in (task, stopping):
        pending.cancel()
    return ended


class Election:
    """A candidate for a Lease. No other Python code may use `client`, because the renewal thread does."""

    def __init__(self, client: Client, name: str, identity: str, namespace: str = "") -> None:
        self.last_error = "it has not been read yet"  # Why the last attempt failed, or "".
        self._namespace = namespace or LEASE_NAMESPACE
        self._client = client
        self._name = name
        self._identity = identity
        self._observed: tuple[Any, float] = (None, 0.0)
        self._valid_until = 0.0  # on the monotonic clock

    def is_held(self) -> bool:
        """Whether the last renewal is so recent that nobody else can have taken over."""
        return self.seconds_left() > 0

    def seconds_left(self) -> float:
        return self._valid_until - time.monotonic()

    async def acquire(self) -> None:
        """Wait until this candidate holds the Lease."""
        while not await self._try_acquire_or_renew():  # noqa: ASYNC110 - the Lease is polled
            await asyncio.sleep(_RETRY)
        _log.info("became leader", extra={"lease": self._name, "identity": self._identity})

    async def hold(self) -> None:
        """Renew the Lease until it is lost, then raise LostLease. Renewal runs in its own thread, so that it continues
        while the caller's event loop is blocked."""
        with closing(asyncio.new_event_loop()) as loop, ThreadPoolExecutor(1, "knarr-lease") as thread:
            renewal = loop.create_task(self._renew())
            try:
                await asyncio.shield(
                    asyncio.wrap_future(thread.submit(loop.run_until_complete, asyncio.wait([renewal])))
                )
            finally:
                loop.call_soon_threadsafe(renewal.cancel)
        renewal.result()

    async def _renew(self) -> None:
        while self.is_held():
            with suppress(TimeoutError):
                async with asyncio.timeout(self._valid_until - time.monotonic()):
                    await asyncio.sleep(_RETRY)
                    await self._try_acquire_or_renew()
        raise LostLease(f"{self._name} could not be renewed for {_RENEW_DEADLINE:.0f} s")

    async def release(self) -> None:
        """Release the Lease, so that another candidate can take it at once."""
        try:
            try:
                await self._clear_holder()
            except Conflict:  # the last renewal was cancelled, but had already been sent
                await self._clear_holder()
        except ApiError as error:
            _log.info("could not release the lease", extra={"lease": self._name, "error": str(error)})

    async def _clear_holder(self) -> None:
        lease = await self._client.get(LEASES, self._name, self._namespace)
        if lease["spec"].get("holderIdentity") == self._identity:
            lease["spec"] |= {"holderIdentity": "", "leaseDurationSeconds": 1}
            await self._client.update(LEASES, self._name, lease, self._namespace)

    async def _try_acquire_or_renew(self) -> bool:
        now, sent = format_micro_time(datetime.now(UTC)), time.monotonic()
        try:
            async with asyncio.timeout(_RENEW_DEADLINE / 2):
                is_held = await self._acquire_or_renew(now)
        except AlreadyExists, Conflict:
            return False
        except TimeoutError:
            self.last_error = "the server did not respond"
            return False
        except ApiError as error:
            self.last_error = str(error)
            if isinstance(error, Forbidden):
                self.last_error += f"; an operator gets this permission from roles(..., lease={self._name!r})"
            _log.warning("could not read the lease", extra={"lease": self._name, "error": self.last_error})
            return False
        self.last_error = ""
        if is_held:
            self._valid_until = sent + _RENEW_DEADLINE
        return is_held

    async def _create(self, lease: Object) -> bool:
        try:
            await self._client.create(LEASES, lease, self._namespace)
        except Forbidden:
            # An RBAC rule with resourceNames never allows a POST, whose path has no name. So create the Lease by PUT.
            try:
                await self._client.update(LEASES, self._name, lease, self._namespace)
            except Invalid:  # Another candidate has created the Lease, so the PUT needs a resourceVersion.
                return False
        return True

    async def _acquire_or_renew(self, now: str) -> bool:
        ours = {"holderIdentity": self._identity, "leaseDurationSeconds": DURATION_SECONDS, "renewTime": now}
        try:
            lease = await self._client.get(LEASES, self._name, self._namespace)
        except NotFound:
            body: Object = {
                "apiVersion": LEASES.api_version,
                "kind": LEASES.kind,
                "metadata": {"name": self._name, "namespace": self._namespace},
                "spec": ours | {"acquireTime": now, "leaseTransitions": 0},
            }
            return await self._create(body)
        spec = lease.setdefault("spec", {})
        holder = spec.get("holderIdentity") or ""
        if holder != self._identity:
            state = (holder, spec.get("renewTime"), spec.get("leaseTransitions"))
            if self._observed[0] != state:
                self._observed = (state, time.monotonic())
            if holder and time.monotonic() - self._observed[1] < (spec.get("leaseDurationSeconds") or DURATION_SECONDS):
                return False
            ours |= {"acquireTime": now, "leaseTransitions": (spec.get("leaseTransitions") or 0) + 1}
        lease["spec"] = spec | ours
        await self._client.update(LEASES, self._name, lease, self._namespace)
        return True
