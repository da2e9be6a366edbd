"""Goal: a release's new pod is ready only once it answers, and an old one stops only when its requests have ceased.

Method: the checks run against servers on the loopback address; the worker runs on a simulated node.
"""

import asyncio
import json
import socket
from unittest.mock import AsyncMock

import pytest
from knarr.agent.host.pod_sockets import Traffic
from knarr.agent.host.tcp_connections import is_serving
from knarr.agent.pods import release_gate
from knarr.conventions.release_gate import (
    ANSWERING,
    DRAIN,
    GATE,
    Check,
    Hold,
    HoldReason,
    gate_annotation,
    hold_of,
    parse_gate,
)

from tests.support.jumping_clock import elapsed
from tests.unit.agent.pods.simulated_node import MOMENT, simulated

REFUSED = Hold(HoldReason.NOT_LISTENING, 8000)
FAILING = Hold(HoldReason.BAD_STATUS, 8000, "/", "shop.example.com", 500)


def gate(port=8000):
    return gate_annotation({}, [Check(port)])


def answer_with(node, hold):
    """Give the hollow pods a network. Returns the mock of the checks."""
    node.runtime.real.probe_tcp = AsyncMock(return_value=None)
    node.monkeypatch.setattr(release_gate, "try_check", checks := AsyncMock(return_value=hold))
    node.monkeypatch.setattr(release_gate, "read_network", AsyncMock(return_value=None))
    return checks


def is_ready(node):
    return node.condition("Ready")["status"] == "True"


@pytest.mark.parametrize(
    "entry",
    [
        {"port": 0},
        {"port": "80"},
        {"port": True},
        {"port": 80, "path": "@other.example.com/"},
        {"port": 80, "path": "/ HTTP/1.1\r\n"},
        {"port": 80, "path": "/", "host": "a\r\nCookie: b"},
        {"port": 80, "path": "/" + "a" * 300},
        [80],
    ],
)
def test_a_gate_with_an_invalid_check_counts_as_none(entry):
    assert parse_gate(json.dumps({"template": "t", "checks": [{"port": 80}]}))
    assert parse_gate(json.dumps({"template": "t", "checks": [{"port": 80}, entry]})) is None


def test_a_gate_is_bounded():
    assert parse_gate(json.dumps({"template": "t", "checks": [{"port": 80}] * 17})) is None
    assert parse_gate("[" * 10_000) is None
    assert len(parse_gate(gate_annotation({}, map(Check, range(1, 99)))[GATE]).checks) == 16


@pytest.mark.parametrize(
    ("response", "status_max", "reason"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", 399, None),
        (b"HTTP/1.1 302 Found\r\nLocation: /elsewhere\r\n\r\n", 399, None),
        (b"HTTP/1.1 301 Moved\r\nLocation: https://shop.invalid/a\r\n\r\n", 399, HoldReason.BAD_STATUS),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", 499, None),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", 399, HoldReason.BAD_STATUS),
        (b"HTTP/1.1 401 Unauthorized\r\n\r\n", 399, None),
        (b"HTTP/1.1 500 Error\r\n\r\n", 499, HoldReason.BAD_STATUS),
        (b"", 499, HoldReason.NO_RESPONSE),
    ],
)
def test_a_check_sends_one_request_to_the_pods_address(response, status_max, reason):
    requests = []

    async def serve(reader, writer):
        if request := await reader.read(4096):
            requests.append(request.decode())
            writer.write(response)
        writer.close()

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            check = Check(server.sockets[0].getsockname()[1], "/a", "shop.invalid", status_max, is_behind_tls=True)
            return await release_gate.try_check("127.0.0.1", check)

    hold = asyncio.run(run())
    assert (hold and hold.reason) == reason
    (request,) = requests
    assert (
        request.startswith("GET /a ") and "Host: shop.invalid\r\n" in request and "X-Forwarded-Proto: https" in request
    )


@pytest.mark.parametrize(
    ("listeners", "sentence"),
    [
        ([("UDP", "0.0.0.0", 8000)], "nothing listens on port 8000"),
        ([("TCP", "0.0.0.0", 8001)], "nothing listens on port 8000; it listens on 0.0.0.0:8001"),
        ([("TCP", "::1", 8000)], "it listens only on [::1]:8000, which nothing outside the pod reaches"),
    ],
)
def test_a_refused_connection_says_where_the_pod_listens(listeners, sentence):
    assert str(release_gate.with_listeners(REFUSED, listeners)) == sentence


@simulated
async def test_a_pod_is_held_until_it_answers_and_never_again(node):
    checks = answer_with(node, FAILING)
    await node.run(annotations=gate())
    await asyncio.sleep(MOMENT)
    assert not is_ready(node) and hold_of(node.api.pods["p"]) == FAILING
    assert node.condition("Ready")["message"] == "GET shop.example.com/ on port 8000 gets the status 500"
    await node.restart()
    assert not is_ready(node)

    checks.return_value = None
    await asyncio.sleep(MOMENT)
    assert is_ready(node) and hold_of(node.api.pods["p"]) is None

    checks.return_value = REFUSED
    since = node.condition("Ready")["lastTransitionTime"]
    await asyncio.sleep(5)
    await node.restart()
    assert is_ready(node) and node.condition("Ready")["lastTransitionTime"] == since


@simulated
async def test_a_pod_that_an_earlier_agent_has_made_ready_stays_ready(node):
    answer_with(node, REFUSED)
    await node.run()
    await node.restart(lambda: node.api.pods["p"]["metadata"].update(annotations=gate()))
    assert is_ready(node) and node.condition(ANSWERING) is None


@simulated
async def test_a_held_pod_follows_its_annotation(node):
    checks = answer_with(node, REFUSED)
    await node.run(annotations=gate())
    await node.change(metadata={"annotations": gate(8001)})
    assert checks.call_args.args[1] == Check(8001) and not is_ready(node)
    await node.change(metadata={"annotations": {}})
    assert is_ready(node)


@pytest.mark.parametrize(
    ("annotations", "busy_seconds", "expected"),
    [({}, 99, 0), ({DRAIN: "true"}, 0, 7), ({DRAIN: "true"}, 12, 14), ({DRAIN: "true"}, 99, 30)],
)
@simulated
async def test_a_replaced_pod_serves_until_its_requests_cease(node, annotations, busy_seconds, expected):
    await node.run(annotations=annotations)
    began = elapsed()

    async def traffic(*_):
        return Traffic(int(min(elapsed() - began, busy_seconds) * 10), is_serving=False)

    node.monkeypatch.setattr(release_gate, "read_network", traffic)
    await node.delete()
    await asyncio.sleep(40)
    ((stopped, _, grace),) = node.runtime.calls["stop_container"]
    assert (stopped - began, grace) == (pytest.approx(expected, abs=0.6), 30)


@simulated
async def test_a_shorter_grace_period_ends_the_drain(node):
    answer_with(node, None)
    await node.run(annotations={DRAIN: "true"}, terminationGracePeriodSeconds=30)
    await node.delete()
    assert node.runtime.running()
    await node.delete(grace=1)
    assert not node.runtime.running()


def test_a_request_without_a_response_counts_as_traffic():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        client.sendall(b"GET")
        assert is_serving(0)
