"""The node's part in a release: a new pod stays unready until it answers, and an old pod serves until requests stop.

conventions/release_gate.py has the protocol.
"""

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from knarr.conventions.release_gate import (
    ANSWERING,
    DRAIN,
    DRAIN_SECONDS_MAX,
    GATE,
    LISTENERS_MAX,
    Check,
    Hold,
    HoldReason,
    is_bad_status,
    parse_gate,
    status_of,
)
from knarr.kits.objects import is_condition_true, is_terminating

from ..host.pod_sockets import Listener, Traffic, read_listeners, read_traffic
from ..runtime import Container, Sandbox
from .actions import PodActions
from .pod_network import read_network
from .probing.http_probe import http_status
from .probing.probe_requests import join_host_port, tcp_connect
from .probing.probes import ProbePause
from .shared import WorkerContext
from .step import grace_seconds

if TYPE_CHECKING:
    from . import v1

CONNECT_SECONDS: Final = 2.0
RESPONSE_SECONDS: Final = 15.0  # Many applications load their code at the first request.
RETRY_SECONDS_MIN, RETRY_SECONDS_MAX = 0.25, 10.0
RETRY_SHARE: Final = 0.05  # the pause before a retry, as a share of the time that the pod has been held
DRAIN_SECONDS_MIN: Final = 7.0  # Clients may keep an answer of the cluster's DNS for 5 s.
QUIET_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 0.5


class ReleaseActions(PodActions):
    """Runs two actions for a pod: one checks the release gate, and the other drains the pod."""

    def __init__(
        self, shared: WorkerContext, pod: v1.Pod, sandboxes: tuple[Sandbox, ...], containers: tuple[Container, ...]
    ) -> None:
        super().__init__(shared, pod, sandboxes, containers)
        self.probe_pause = ProbePause()
        self._has_answered = is_condition_true(pod, ANSWERING)
        self._hold: Hold | None = None
        self._gate_text: str | None = None
        self._checks: Sequence[Check] = ()
        self._is_drained = False

    def _read_gate(self) -> None:
        """Read the gate from the pod's annotation.

        The gate never holds a pod that is already ready.
        """
        text = (self.pod["metadata"].get("annotations") or {}).get(GATE)
        if text == self._gate_text:
            return
        self._gate_text = text
        self._cancel("gate")
        gate = None if self._has_answered or is_condition_true(self.pod, "Ready") else parse_gate(text)
        self._checks = gate.checks if gate else ()
        self._hold = _hold(HoldReason.NOT_TRIED, self._checks[0]) if self._checks else None

    def _sync_gate(self) -> None:
        """Start or cancel the gate's checks, depending on ContainersReady. Call this after computing the status."""
        if self._hold is None:
            return
        if is_condition_true(self.pod, "ContainersReady") and not is_terminating(self.pod):
            self._spawn_once("gate", "", self._await_answers)
        else:
            self._cancel("gate")

    async def _await_answers(self) -> None:
        began = time.monotonic()
        checks = list(self._checks)
        while hold := await self._first_failure(checks):
            if hold != self._hold:
                self._hold = hold
                self._latch.set()
            pause = (time.monotonic() - began) * RETRY_SHARE
            await asyncio.sleep(min(max(pause, RETRY_SECONDS_MIN), RETRY_SECONDS_MAX))
        self._hold = None
        self._has_answered = True

    async def _first_failure(self, checks: list[Check]) -> Hold | None:
        """Run the checks in order, and return the first failure.

        A check that passes is removed from `checks`, so that it is not repeated. MySQL blocks a client that keeps
        connecting without logging in.
        """
        pools = self._shared.pools
        while checks:
            await pools.probe_rate.wait()
            pools.probe_rate.charge(1)
            async with pools.network_probes.hold():
                if hold := await self._run_check(checks[0]):
                    return hold
            del checks[0]
        return None

    async def _run_check(self, check: Check) -> Hold | None:
        address = self._address()
        if await self._shared.runtime.probe_tcp(address, check.port, CONNECT_SECONDS):
            return None  # A hollow pod has no network.
        if not address:  # A check of an empty address would connect to the node itself.
            return _hold(HoldReason.NOT_TRIED, check)
        if (hold := await try_check(address, check)) is None or hold.reason is not HoldReason.NOT_LISTENING:
            return hold
        if self.pod["spec"].get("hostNetwork"):  # List no sockets, because they may belong to any program of the host.
            return hold
        listeners = await read_network(self._shared, self.pod, self.sandboxes.values(), read_listeners)
        return with_listeners(hold, listeners or ())

    def _is_draining(self) -> bool:
        """Whether the pod's containers must not be stopped yet."""
        pod = self.pod
        if self._is_drained or not is_terminating(pod) or DRAIN not in (pod["metadata"].get("annotations") or {}):
            return False
        is_hurried = grace_seconds(pod) < pod["spec"].get("terminationGracePeriodSeconds", 0)
        # `mounts` is false on hollow nodes. Their pods get no requests, so they need no drain.
        return self._shared.mounts and self.is_running() and not is_hurried and self._rejection is None

    async def _drain(self) -> None:
        """Wait until no request has come for QUIET_SECONDS. A fixed delay would not work, because proxies and clients
        under load take longer to stop using a pod."""
        began = used = time.monotonic()
        before = None
        try:
            with self.probe_pause.hold():  # Probes would count as requests.
                while (now := time.monotonic()) - began < DRAIN_SECONDS_MAX:
                    traffic = await self._traffic()
                    if traffic is not None and (traffic.is_serving or traffic != before):
                        used = now
                    before = traffic
                    if now - began >= DRAIN_SECONDS_MIN and now - used >= QUIET_SECONDS:
                        return
                    await asyncio.sleep(_POLL_SECONDS)
        finally:
            self._is_drained = True

    async def _traffic(self) -> Traffic | None:
        if self.pod["spec"].get("hostNetwork"):
            return None
        read = partial(read_traffic, seconds=_POLL_SECONDS)
        return await read_network(self._shared, self.pod, self.sandboxes.values(), read)


async def try_check(address: str, check: Check) -> Hold | None:
    if not (await tcp_connect(address, check.port, CONNECT_SECONDS)).ok:
        return _hold(HoldReason.NOT_LISTENING, check)
    if not check.path:
        return None
    url = f"{'https' if check.is_tls else 'http'}://{join_host_port(address, check.port)}{check.path}"
    headers = [("User-Agent", "knarr-release"), ("Accept", "*/*")]
    if check.is_behind_tls:
        headers.append(("X-Forwarded-Proto", "https"))
    response = await http_status(url, check.host, headers, RESPONSE_SECONDS)
    if isinstance(response, str):
        return _hold(HoldReason.NO_RESPONSE, check)._replace(detail=response)
    status = status_of(check, *response)
    if is_bad_status(status, check.status_max):
        return _hold(HoldReason.BAD_STATUS, check)._replace(status=status)
    return None


def with_listeners(hold: Hold, listeners: Sequence[Listener]) -> Hold:
    """Add the addresses on which the pod listens to the report of a failed connection."""
    sockets = [(address, port) for protocol, address, port in listeners if protocol == "TCP"]
    bound = [(address, port) for address, port in sockets if port == hold.port]
    detail = ", ".join(join_host_port(*each) for each in (bound or sockets)[:LISTENERS_MAX])
    if not bound:
        return hold._replace(detail=detail)
    if all(ip_address(address).is_loopback for address, _ in bound):
        return hold._replace(reason=HoldReason.LOOPBACK_ONLY, detail=detail)
    return hold._replace(reason=HoldReason.NO_RESPONSE, detail=f"it listens on {detail}, but accepts no connection")


def _hold(reason: HoldReason, check: Check) -> Hold:
    return Hold(reason, check.port, check.path, check.host)
