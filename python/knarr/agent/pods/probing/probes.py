"""The startup, readiness and liveness probes of one running container.

`advance_streak` is pure, and applies the thresholds. `ContainerProbes` runs the probes, one task each: the first
time right after initialDelaySeconds, then once per period. While a container is not ready, a failed readiness probe is
repeated sooner, so that a program that listens a moment after its start need not wait for the next period. Successes
are always a period apart. Liveness and readiness probes wait for the startup probe. The result is a ProbeState. Source:
Kubernetes, pkg/kubelet/prober/worker.go, pkg/probe.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Literal

from knarr.kits.tasks import TaskSet

from ...pools import Pools
from ...runtime import Runtime, RuntimeCallError
from ..env import ConfigError, expand_all
from ..observed import ProbeState
from .http_probe import http_get
from .probe_requests import (
    USER_AGENT,
    ProbeResult,
    exec_output,
    grpc_health,
    resolve_port,
    target_host,
    tcp_connect,
)

if TYPE_CHECKING:
    from .. import v1

log = logging.getLogger(__name__)

RETRIES_ON_ERROR = 3
FIRST_RETRY_SECONDS = 0.25
"""The delay after a failed readiness probe of an unready container. It doubles up to the period."""
SPEC_BYTES_PER_PROBE, EXEC_BYTES_PER_PROBE = 4 << 10, 64 << 10
"""For the rate limit, this many bytes of spec (or of exec command and output) count as one more probe."""
COMMAND_BYTES_MAX = 256 << 10
PROBE_FIELDS: dict[str, Literal["startupProbe", "readinessProbe", "livenessProbe"]] = {
    "startup": "startupProbe",
    "readiness": "readinessProbe",
    "liveness": "livenessProbe",
}


@dataclass(frozen=True)
class Streak:
    """Consecutive equal results of a probe."""

    last: bool | None = None
    count: int = 0


def advance_streak(streak: Streak, success: bool, spec: v1.Probe) -> tuple[Streak, bool | None]:
    """Add a result. Returns the new streak, and its result if it has reached the threshold, else None."""
    streak = Streak(success, streak.count + 1 if streak.last == success else 1)
    threshold = int(spec.get("successThreshold") or 1) if success else int(spec.get("failureThreshold") or 3)
    return streak, success if streak.count >= threshold else None


@dataclass(frozen=True)
class Target:
    """The container that a probe checks."""

    container_id: str
    ip: str
    container: v1.Container


class ProbePause:
    """Suspends the probes of a pod while it is frozen. A probe that overlaps a pause has no result."""

    def __init__(self) -> None:
        self.holders = 0
        self.ended_count = 0

    @contextmanager
    def hold(self) -> Iterator[None]:
        self.holders += 1
        try:
            yield
        finally:
            self.holders -= 1
            self.ended_count += 1


class ContainerProbes:
    """Runs the probes of one container. changed: called when `state` has changed.
    unhealthy: records an Event with a reason and a message.
    counts: receives the number of runs by container, kind and result."""

    def __init__(
        self,
        runtime: Runtime,
        target: Target,
        started_at: float,
        clock: Callable[[], float],
        changed: Callable[[], None],
        unhealthy: Callable[[str, str], None],
        started: bool = False,
        ready: bool = False,
        counts: Counter[tuple[str, str, str]] | None = None,
        pools: Pools | None = None,
        pause: ProbePause | None = None,
    ) -> None:
        self._pause = pause or ProbePause()
        self._pools = pools or Pools()
        self._counts = counts if counts is not None else Counter()
        self._runtime, self._target, self._started_at, self._clock = runtime, target, started_at, clock
        self._changed, self._unhealthy = changed, unhealthy
        container = target.container
        # After a restart of the agent, the reported state stays until a probe changes it.
        self.state = ProbeState(
            started=started or "startupProbe" not in container, ready=ready or "readinessProbe" not in container
        )
        self._started = asyncio.Event()
        if self.state.started:
            self._started.set()
        self._tasks = TaskSet("probes")
        self._running: dict[str, asyncio.Task[None]] = {}
        for kind, field in PROBE_FIELDS.items():
            spec = container.get(field)
            if spec and not (kind == "startup" and self.state.started):
                name = f"{kind}-probe/{container['name']}/{target.container_id[:12]}"
                self._running[kind] = self._tasks.supervise(name, partial(self._loop, kind, spec), critical=False)

    def stop_liveness_probes(self) -> None:
        """Stop the startup and liveness probes, because the container is terminating."""
        for kind in ("startup", "liveness"):
            if kind in self._running:
                self._running[kind].cancel()

    async def close(self) -> None:
        await self._tasks.close()

    async def _loop(self, kind: str, spec: v1.Probe) -> None:
        streak = Streak()
        period = float(spec.get("periodSeconds") or 10)
        if kind != "startup":
            await self._started.wait()
        delay = float(spec.get("initialDelaySeconds") or 0) - (self._clock() - self._started_at)
        if delay > 0:
            await asyncio.sleep(delay)
        loop = asyncio.get_running_loop()
        due, retry = loop.time(), FIRST_RETRY_SECONDS
        while True:
            outcome = await self._probe_with_retries(kind, spec)
            if outcome is not None:
                streak, result = advance_streak(streak, outcome, spec)
                if result is not None and self._apply_result(kind, result):
                    return
            if kind == "readiness" and not outcome and not self.state.ready and retry < period:
                due, retry = loop.time() + retry, retry * 2
            else:  # A slow probe does not shift the schedule.
                due = max(due + period, loop.time())
            if self.state.ready:
                retry = FIRST_RETRY_SECONDS
            await asyncio.sleep(max(0.0, due - loop.time()))

    def _apply_result(self, kind: str, success: bool) -> bool:
        """Apply a result that has reached its threshold. Returns True if the probe need not run again."""
        before = self.state
        if kind == "readiness":
            self.state = replace(before, ready=success)
        elif not success:
            self.state = replace(before, failed=kind)
        elif kind == "startup":
            self.state = replace(before, started=True)
            self._started.set()
        if self.state != before:
            self._changed()
        return kind == "startup" or (kind == "liveness" and not success)

    async def _run_within_share(self, spec: v1.Probe) -> ProbeResult:
        """Run a probe once its namespace's limits allow it. The wait does not count against its timeout."""
        pools, is_exec = self._pools, "exec" in spec
        await pools.probe_rate.wait()
        inputs = spec, self._target.container.get("env" if is_exec else "ports")
        pools.probe_rate.charge(1 + len(repr(inputs)) // SPEC_BYTES_PER_PROBE)
        async with (pools.exec_probes if is_exec else pools.network_probes).hold():
            return await run_probe(self._runtime, spec, self._target, pools.probe_rate.charge)

    async def _probe_with_retries(self, kind: str, spec: v1.Probe) -> bool | None:
        """Return whether the probe succeeded, or None if it could not be run despite retries."""
        title = kind.capitalize()
        error = state = ""
        for _ in range(RETRIES_ON_ERROR):
            if self._pause.holders:
                return None
            pauses, outcome = self._pause.ended_count, None
            try:
                outcome = await self._run_within_share(spec)
            except (RuntimeCallError, ConfigError, ValueError) as failure:
                error, state = str(failure), "unknown"
            if self._pause.holders or self._pause.ended_count != pauses:
                return None
            if outcome is None:
                continue
            # Like a kubelet, discard an incomplete response, so that it causes no restart. Readiness probes are the
            # exception, because a container that responds incompletely should get no traffic.
            if outcome.is_incomplete and kind != "readiness":
                error, state = outcome.text, "failure"
                continue
            if not outcome.ok:
                self._unhealthy("Unhealthy", f"{title} probe failed: {outcome.text}")
            elif outcome.warning:
                self._unhealthy("ProbeWarning", f"{title} probe warning: {outcome.text}")
            self._counts[self._target.container["name"], title, "successful" if outcome.ok else "failed"] += 1
            return outcome.ok
        self._counts[self._target.container["name"], title, "unknown"] += 1
        self._unhealthy("Unhealthy", f"{title} probe errored and resulted in {state} state: {error}")
        return None


async def run_probe(
    runtime: Runtime, spec: v1.Probe, target: Target, charge: Callable[[int], None] = lambda _: None
) -> ProbeResult:
    """Run a probe once. Raises RuntimeCallError, or ValueError if the port, address or command is unusable.

    charge: called with any extra cost for the probe rate limit, as a number of probes.
    """
    timeout = float(spec.get("timeoutSeconds") or 1)
    container = target.container
    if action := spec.get("exec"):
        static = {v["name"]: v.get("value") or "" for v in container.get("env") or ()}
        command = expand_all(action.get("command") or (), static)
        charge((size := sum(map(len, command))) // EXEC_BYTES_PER_PROBE)
        if size > COMMAND_BYTES_MAX:
            raise ValueError(f"the command is larger than {COMMAND_BYTES_MAX >> 10} KiB")
        try:
            done = await runtime.exec_sync(target.container_id, command, int(timeout))
        except RuntimeCallError as error:
            if error.timed_out:
                words = " ".join(action.get("command") or ())
                return ProbeResult(False, f'command timed out: "{words}" timed out after {int(timeout)}s')
            raise
        charge((len(done.stdout) + len(done.stderr)) // EXEC_BYTES_PER_PROBE)
        return ProbeResult(done.code == 0, exec_output(done))
    if http := spec.get("httpGet"):
        host, port = target_host(http, target.ip), resolve_port(http["port"], container)
        reached = await runtime.probe_tcp(host, port, timeout)
        if reached is not None:
            return ProbeResult(reached, "")
        return await http_get(http, host, port, timeout, USER_AGENT, charge)
    if tcp := spec.get("tcpSocket"):
        port = resolve_port(tcp["port"], container)
        host = target_host(tcp, target.ip)
        reached = await runtime.probe_tcp(host, port, timeout)
        return ProbeResult(reached, "") if reached is not None else await tcp_connect(host, port, timeout)
    if grpc := spec.get("grpc"):
        reached = await runtime.probe_tcp(target.ip, grpc["port"], timeout)
        if reached is not None:
            return ProbeResult(reached, "")
        return await grpc_health(target_host({}, target.ip), grpc["port"], grpc.get("service") or "", timeout)
    raise ValueError(f"missing probe handler for {container['name']}")
