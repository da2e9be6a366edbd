"""Goal: probes and hooks run when they are due, and only real verdicts count. Method: scripted results in skipping
time."""

import asyncio
import socket
from asyncio import sleep
from collections import Counter
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import grpc.aio
import pytest
from knarr.agent.pods.observed import ProbeState
from knarr.agent.pods.probing import hooks, probe_requests, probes
from knarr.agent.pods.probing.probe_requests import ProbeResult
from knarr.agent.runtime import ExecResult, RuntimeCallError

from tests.support.jumping_clock import elapsed, on_jumping_clock

OK, FAILED = ProbeResult(True), ProbeResult(False, "no")
CUT = ProbeResult(False, "cut", answered=True, is_incomplete=True)
CONTAINER = {"name": "c", "ports": [{"name": "other", "containerPort": 1}, {"name": "web", "containerPort": 8080}]}
TARGET = probes.Target("id", "10.1.0.2", CONTAINER)


@asynccontextmanager
async def probing(monkeypatch, results, seconds=0, **specs):
    """Probes have the `results` in turn, and then succeed. Each takes `seconds`."""
    seen = SimpleNamespace(times=[], events=[], counts=Counter(), pause=probes.ProbePause(), changed=Mock())
    remaining = iter(results)

    async def run_probe(*_):
        seen.times.append(elapsed())
        await sleep(seconds)
        if isinstance(result := next(remaining, OK), Exception):
            raise result
        return result

    monkeypatch.setattr(probes, "run_probe", run_probe)
    seen.pools = Mock(probe_rate=Mock(wait=AsyncMock()), network_probes=Mock(hold=nullcontext))
    container = {"name": "c"} | {f"{kind}Probe": {"periodSeconds": 10, **spec} for kind, spec in specs.items()}
    callbacks = seen.changed, lambda *event: seen.events.append(event)
    options = {"counts": seen.counts, "pools": seen.pools, "pause": seen.pause}
    seen.probes = probes.ContainerProbes(None, probes.Target("id", "", container), -2, elapsed, *callbacks, **options)
    try:
        yield seen
    finally:
        await seen.probes.close()


@on_jumping_clock
async def test_liveness_waits_for_the_startup_probe_and_ends_with_its_verdict(monkeypatch):
    results = [FAILED, OK, FAILED, OK, FAILED, FAILED]
    specs = {"startup": {"initialDelaySeconds": 5}, "liveness": {"failureThreshold": 2}}
    async with probing(monkeypatch, results, **specs) as seen:
        await sleep(100)
    assert seen.times == [3, 13, 13, 23, 33, 43], "the delay counts from the container's start"
    assert (seen.probes.state, seen.changed.call_count) == (ProbeState(failed="liveness"), 2)
    assert seen.events[:2] == [("Unhealthy", "Startup probe failed: no"), ("Unhealthy", "Liveness probe failed: no")]
    assert (seen.counts["c", "Liveness", "failed"], seen.counts["c", "Liveness", "successful"]) == (3, 1)
    assert seen.pools.probe_rate.wait.await_count == seen.pools.probe_rate.charge.call_count == 6


@on_jumping_clock
async def test_only_an_unready_container_is_asked_sooner(monkeypatch):
    results = [*[FAILED] * 4, OK, FAILED, FAILED, FAILED]
    async with probing(monkeypatch, results, readiness={"periodSeconds": 2, "failureThreshold": 2}) as seen:
        await sleep(9)
    assert seen.times == [0, 0.25, 0.75, 1.75, 3.75, 5.75, 7.75, 8, 8.5]
    assert (seen.probes.state.ready, seen.changed.call_count) == (True, 3)


@pytest.mark.parametrize(("seconds", "times"), [(4, [0, 10, 20]), (12, [0, 12, 24])])
@on_jumping_clock
async def test_a_slow_probe_does_not_shift_the_schedule(monkeypatch, seconds, times):
    async with probing(monkeypatch, [], seconds, liveness={}) as seen:
        await sleep(25)
    assert seen.times == times


@pytest.mark.parametrize(
    ("kind", "result", "message", "state"),
    [
        ("liveness", RuntimeCallError("busy"), "errored and resulted in unknown state: busy", ProbeState()),
        ("liveness", CUT, "errored and resulted in failure state: cut", ProbeState()),
        ("readiness", CUT, "failed: cut", ProbeState(ready=False)),
        ("readiness", ProbeResult(True, "moved", warning=True), "warning: moved", ProbeState()),
    ],
)
@on_jumping_clock
async def test_a_probe_without_a_verdict_restarts_nothing(monkeypatch, kind, result, message, state):
    async with probing(monkeypatch, [result] * 3, **{kind: {"failureThreshold": 1}}) as seen:
        await sleep(0.1)
    assert ([text for _, text in seen.events], seen.probes.state) == ([f"{kind.capitalize()} probe {message}"], state)


@pytest.mark.parametrize(("pause_seconds", "times"), [(1, [0, 10]), (12, [0])])
@on_jumping_clock
async def test_a_probe_that_overlaps_a_pause_has_no_result(monkeypatch, pause_seconds, times):
    async with probing(monkeypatch, [FAILED], 3, liveness={"failureThreshold": 1}) as seen:
        await sleep(1)
        with seen.pause.hold():
            await sleep(pause_seconds)
        await sleep(15 - pause_seconds)
    assert (seen.times, seen.events, seen.probes.state) == (times, [], ProbeState())


async def test_a_command_fails_by_its_exit_code_or_its_timeout_only():
    late = RuntimeCallError("late", timed_out=True)
    runtime = AsyncMock()
    runtime.exec_sync.side_effect = [ExecResult(1, b"a" * (64 << 10), b"b"), late, RuntimeCallError("busy")]
    spec = {"exec": {"command": ["check", "it"]}, "timeoutSeconds": 4}
    costs = []
    assert await probes.run_probe(runtime, spec, TARGET, costs.append) == ProbeResult(False, "a" * (10 << 10))
    assert (await probes.run_probe(runtime, spec, TARGET)).text == 'command timed out: "check it" timed out after 4s'
    with pytest.raises(RuntimeCallError, match="busy"):
        await probes.run_probe(runtime, spec, TARGET)
    with pytest.raises(ValueError, match="larger than 256 KiB"):
        await probes.run_probe(runtime, {"exec": {"command": ["x" * (320 << 10)]}}, TARGET, costs.append)
    assert costs == [0, 1, 5]
    with pytest.raises(ValueError, match="missing probe handler for c"):
        await probes.run_probe(runtime, {}, TARGET)


@pytest.mark.parametrize(
    ("spec", "request_name", "address"),
    [
        ({"httpGet": {"port": "web"}}, "http_get", ("10.1.0.2", 8080)),
        ({"tcpSocket": {"port": "81", "host": "db"}}, "tcp_connect", ("db", 81)),
        ({"grpc": {"port": 82}}, "grpc_health", ("10.1.0.2", 82)),
    ],
)
async def test_a_network_probe_is_sent_unless_the_runtime_simulates_it(monkeypatch, spec, request_name, address):
    monkeypatch.setattr(probes, request_name, request := AsyncMock(return_value=OK))
    runtime = Mock(probe_tcp=AsyncMock(side_effect=[False, None]))
    assert [(await probes.run_probe(runtime, spec, TARGET)).ok for _ in range(2)] == [False, True]
    assert request.await_count == 1 and all(part in request.await_args.args for part in address)


async def test_a_tcp_probe_tries_each_address_of_its_host(monkeypatch):
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        refused = await probe_requests.tcp_connect("127.0.0.1", port, 3600)
        assert refused == ProbeResult(False, f"dial tcp 127.0.0.1:{port}: connect: connection refused")
        listener.listen()
        for addresses in (["127.0.0.2", "127.0.0.1"], ["127.0.0.1", "127.0.0.2"]):
            monkeypatch.setattr(probe_requests, "resolve_host", AsyncMock(return_value=addresses))
            assert await probe_requests.tcp_connect("db", port, 3600) == OK
    monkeypatch.setattr(probe_requests, "resolve_host", AsyncMock(side_effect=socket.gaierror()))
    assert (await probe_requests.tcp_connect("db", 1, 3600)).text == "dial tcp db:1: lookup db: no such host"


@on_jumping_clock
async def test_a_tcp_probe_ends_at_its_timeout(monkeypatch):
    monkeypatch.setattr(probe_requests, "connect", lambda *_: asyncio.Future())
    assert (await probe_requests.tcp_connect("::1", 80, 2)).text == "dial tcp [::1]:80: i/o timeout"
    assert elapsed() == 2


@pytest.mark.parametrize(
    ("hook", "outcome", "message"),
    [
        ({"exec": {"command": ["x"]}}, ExecResult(2, b"out ", b"err"), "command ['x'] exited with 2: out err"),
        (
            {"exec": {"command": ["x"]}},
            RuntimeCallError("no"),
            "Exec lifecycle hook (['x']) for Container 'c' failed: no",
        ),
        ({"exec": {"command": ["x"]}}, KeyError("bug"), "KeyError: 'bug'"),
        ({"httpGet": {"port": 80}}, None, "the pod has no IP address"),
        ({"httpGet": {"port": "none", "host": "h"}}, None, "couldn't find port: none in container"),
        ({"tcpSocket": {}}, None, "invalid handler: {'tcpSocket': {}}"),
    ],
)
async def test_every_failure_of_a_hook_is_a_hook_error(monkeypatch, hook, outcome, message):
    monkeypatch.setattr(hooks, "http_get", AsyncMock(return_value=OK))
    with pytest.raises(hooks.HookError) as caught:
        await hooks.run_hook(Mock(exec_sync=AsyncMock(side_effect=[outcome])), hook, CONTAINER, "id", "")
    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("response", "ok", "text"),
    [
        (b"\x08\x01", True, "service healthy"),
        (b"\x08\x02", False, 'service unhealthy (responded with "NOT_SERVING")'),
        (b"\xff", False, "the response cannot be decoded"),
        (grpc.StatusCode.UNIMPLEMENTED, False, "does not implement the grpc health protocol"),
        (grpc.StatusCode.INTERNAL, False, "health rpc probe failed: rpc error: code = Internal"),
    ],
)
async def test_a_grpc_probe_succeeds_only_for_a_serving_service(response, ok, text):
    async def check(_request, context):
        return response if isinstance(response, bytes) else await context.abort(response, "no")

    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        result = await probe_requests.grpc_health("127.0.0.1", port, "", 3600)
    finally:
        await server.stop(None)
    assert result.ok == ok and text in result.text
