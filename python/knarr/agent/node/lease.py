"""The node's heartbeat. It has its own thread, so that a busy agent does not count as a dead one.

An agent whose event loop has stopped runs no pods either. So the heartbeat pauses when the loop has made no progress
for the grace period. An overloaded host gets more time. Without heartbeats, the cluster treats the node as lost.
knarr.conventions.node_leases has the rule for the interval.
"""

import asyncio
import logging
import random
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from knarr.client import AlreadyExists, ApiError, Conflict, HttpClient, NotFound
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import LEASES
from knarr.conventions.node_leases import (
    NAMESPACE,
    RETRY_SECONDS,
    USUAL_INTERVAL_SECONDS,
    duration_for,
    supported_interval,
)
from knarr.kits.system.load import stretch
from knarr.kits.tasks import report_failure, report_healthy
from knarr.kits.text.timestamps import format_micro_time
from knarr.kits.ticks import until_tick

from ..config import AgentConfig
from ..pools import USER_AGENT

log = logging.getLogger(__name__)

HOLDER_ADDRESS = "knarr.dev/address"
"""The Lease annotation with the address of the host that owns the node name."""
STALL_SECONDS = 50.0
"""Renewals pause when the event loop has stalled this long. It equals the usual grace period of a node."""
REQUEST_SECONDS = 10.0
FIRST_RETRY_SECONDS = 0.2
"""The pause after the first failure in a row. It is short, because the next attempt goes to another master."""
FAILURES_MAX = 10
"""The node reports a failure after this many consecutive failed renewals."""


class Heartbeat:
    """Renews the node's Lease. `node_uid` is called in the heartbeat's thread, and returns "" if there is no Node."""

    def __init__(self, config: AgentConfig, node_uid: Callable[[], str]) -> None:
        self._config, self._node_uid = config, node_uid
        self._forwarder = config._forwarder
        self._lease: dict[str, Any] | None = None
        self._steady_interval = 0  # the interval of the last renewal; 0 if the renewal failed
        self._renewing = threading.Lock()
        self._progress_at = 0.0
        self._problem = ""

    @asynccontextmanager
    async def exclusively(self) -> AsyncIterator[None]:
        """Hold the renewal lock, so that nothing else renews the Lease during the block."""
        while not self._renewing.acquire(blocking=False):  # noqa: ASYNC110  (A blocking acquire would stall the loop.)
            await asyncio.sleep(0.1)
        try:
            yield
        finally:
            self._renewing.release()

    async def run(self, shared: HttpClient) -> None:
        """Start the renewal thread on the connection of `shared`, and keep recording that the event loop is alive."""
        self._progress_at = time.monotonic()
        loop = asyncio.new_event_loop()
        renewals = loop.create_task(self._keep_renewing(shared))
        thread = threading.Thread(target=lambda: loop.run_until_complete(asyncio.wait((renewals,))), name="node-lease")
        thread.start()
        try:
            while not renewals.done():
                await asyncio.sleep(until_tick(RETRY_SECONDS))
                self._progress_at = time.monotonic()
                if problem := self._problem:
                    report_failure(problem)
                elif not renewals.done():
                    report_healthy()
            renewals.result()
        finally:
            loop.call_soon_threadsafe(renewals.cancel)
            thread.join()
            loop.close()

    async def _keep_renewing(self, shared: HttpClient) -> None:
        failures = 0
        client = HttpClient(shared.connection, user_agent=USER_AGENT)
        client.transport = shared.transport
        client.timeout_seconds = REQUEST_SECONDS
        while True:
            try:
                pause = await self._renew_if_healthy(client)
                failures, self._problem = 0, ""
            except NotFound, Conflict, AlreadyExists:  # Another client has changed the Lease.
                self._lease, pause = None, 0.2
            except ApiError as error:
                log.warning("could not renew the lease", extra={"error": error})
                if isinstance(error, ConnectionFailed):
                    await client.close()  # After a timeout, the connection may be dead but still look open.
                self._steady_interval = 0
                pause = RETRY_SECONDS if failures else FIRST_RETRY_SECONDS
                failures += 1
                if failures >= FAILURES_MAX:
                    self._problem = f"could not renew the lease: {error}"
            await asyncio.sleep(pause)

    async def _renew_if_healthy(self, client: HttpClient) -> float:
        """Renew the Lease, and return the seconds until the next renewal."""
        if (stalled := time.monotonic() - self._progress_at) > stretch(STALL_SECONDS):
            log.error("the agent makes no progress, so its lease is not renewed", extra={"seconds": int(stalled)})
            return RETRY_SECONDS
        if not (uid := self._node_uid()):
            self._lease = None
            return USUAL_INTERVAL_SECONDS
        announced = self._forwarder.lease_interval() if self._forwarder else None
        interval = supported_interval(announced)
        async with self.exclusively():
            began = time.monotonic()
            await self._renew(client, uid, duration_for(interval))
        return self._next_pause(interval, time.monotonic() - began)

    def _next_pause(self, interval: int, request_seconds: float) -> float:
        """Return the seconds until the next renewal.

        A long interval leaves little slack in the grace period, so such an interval is shortened by the request's
        duration. After an outage or a change of interval, the first pause is random, because all nodes have just
        renewed together.
        """
        longest = max(interval - request_seconds, USUAL_INTERVAL_SECONDS)
        is_steady = interval == self._steady_interval
        self._steady_interval = interval
        return longest if is_steady else random.uniform(USUAL_INTERVAL_SECONDS, longest)

    async def _renew(self, client: HttpClient, node_uid: str, duration_seconds: int) -> None:
        name = self._config.node_name
        now = time.time_ns() // 1000
        stamp = format_micro_time(now / 1e6)
        spec = {"holderIdentity": name, "leaseDurationSeconds": duration_seconds, "renewTime": stamp}
        owner = {"apiVersion": "v1", "kind": "Node", "name": name, "uid": node_uid}
        if self._lease is None:
            try:
                self._lease = await client.get(LEASES, name, NAMESPACE)
            except NotFound:
                new = {"name": name, "namespace": NAMESPACE, "ownerReferences": [owner]}
                body = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": new, "spec": spec}
                self._lease = await client.create(LEASES, body, NAMESPACE)
                return
        # Add the owner if it is missing, as in a Lease that `knarr join` created.
        metadata: dict[str, Any] = {"ownerReferences": [owner], **self._lease["metadata"]}
        if HOLDER_ADDRESS in (annotations := metadata.get("annotations") or {}):  # The host's address may have changed.
            metadata["annotations"] = annotations | {HOLDER_ADDRESS: self._config.node_ip}
        metadata.pop("managedFields", None)  # The server keeps the stored value.
        body = {**self._lease, "metadata": metadata, "spec": {**(self._lease.get("spec") or {}), **spec}}
        self._lease = await client.update(LEASES, name, body, NAMESPACE)
