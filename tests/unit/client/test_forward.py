"""Goal: a forwarded connection carries both directions, reports the node's errors, and ends when both sides have.
Method: scripted sockets and channels, in the forwarder's own threads."""

import queue
import socket
import threading
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, call

import pytest
from knarr.client.containers import forward
from knarr.client.errors import BadRequest, Forbidden
from knarr.client.wire import Blocking

from tests.unit.client.channels import Channels

PORT = b"P\0"
DENIED = Forbidden(403, "Forbidden", "denied")


class Listener:
    def __init__(self, *arrivals):
        self.arrivals = queue.SimpleQueue()
        self.is_closed = False
        for each in arrivals:
            self.arrivals.put(each)

    def accept(self):
        if isinstance(arrival := self.arrivals.get(), Exception):
            raise arrival
        return arrival, None

    def shutdown(self, _how):
        self.arrivals.put(OSError("shut down"))

    def close(self):
        self.is_closed = True


def client(*data):
    connection = MagicMock()
    connection.recv.side_effect = [*data, b""]
    return connection


def forwarder(open_channels, *arrivals):
    """The forwarder, and a queue of its callbacks."""
    events = queue.SimpleQueue()
    http = SimpleNamespace(wire=Blocking(), transport=SimpleNamespace(socket=open_channels))
    return forward.Forwarder(http, "/pf", 80, Listener(*arrivals), lambda: events.put("accepted"), events.put), events


def drained(events):
    return [events.get() for _ in range(events.qsize())]


@pytest.fixture(autouse=True)
def endless_patience(monkeypatch):
    monkeypatch.setattr(forward, "RESPONSE_SECONDS", 1e6)


@pytest.mark.parametrize(("last", "errors"), [((1, b""), []), ((1, b"refused"), ["refused"]), (DENIED, [])])
def test_data_passes_both_ways_without_the_preambles(last, errors):
    channels, connection = Channels((0, PORT + b"a"), (1, PORT), (0, b"bcd"), last), client(b"x", b"y")
    subject, events = forwarder(lambda _on, path, _protocol: path == "/pf?ports=80" and channels)
    subject._forward(connection)
    subject.close()
    assert connection.sendall.call_args_list == [call(b"a"), call(b"bcd")]
    assert [each for each in channels.sent if each != "closed"] == [(0, b"x"), (0, b"y")]
    assert (channels.sent.count("closed"), drained(events), subject._listener.is_closed) == (2, errors, True)
    connection.setsockopt.assert_called_once_with(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    assert connection.shutdown.called and connection.__exit__.called


def test_a_refused_connection_is_reported_and_the_next_one_accepted():
    subject, events = forwarder(MagicMock(side_effect=DENIED), ConnectionAbortedError(), client(), client())
    assert sorted(events.get() for _ in range(4)) == sorted(["accepted", str(DENIED)] * 2)
    subject.close()
    assert events.empty() and not subject._acceptor.is_alive()


def test_a_broken_listener_is_reported():
    subject, events = forwarder(None, OSError("too many files"))
    subject._acceptor.join()
    assert drained(events) == ["too many files"]


def test_only_a_few_finished_clients_wait_long_for_the_pod():
    subject, _ = forwarder(None)
    subject._waiting = threading.Semaphore(1)
    waits = []

    def finish_sending(meanwhile):
        output = SimpleNamespace(wait_for_silence=lambda seconds: (waits.append(seconds), meanwhile()))
        subject._send(client(), Channels(), output)

    finish_sending(lambda: finish_sending(list))
    finish_sending(list)
    subject.close()
    assert waits == [1e6, forward.CROWDED_RESPONSE_SECONDS, 1e6]


@pytest.mark.parametrize(
    ("silent_since", "ends", "expected"),
    [([0], False, [10]), ([4, 4], False, [10, 4]), ([None, 12, 12], False, [10, 10, 2]), ([9], True, [10])],
)
def test_the_wait_for_silence_begins_again_with_the_pods_data(monkeypatch, silent_since, ends, expected):
    waits = []
    monkeypatch.setattr(forward, "time", SimpleNamespace(monotonic=lambda: sum(waits)))

    def wait(seconds):
        output.silent_since = silent_since[len(waits)]
        waits.append(seconds)
        return ends

    output = forward._Output(ended=SimpleNamespace(wait=wait))
    output.wait_for_silence(10)
    assert waits == expected


async def test_only_a_request_for_a_websocket_shows_that_access_is_allowed():
    http = AsyncMock()
    http.request.side_effect = [BadRequest(400, "", "upgrade"), DENIED]
    await forward.check_access(http, "/pf")
    with pytest.raises(Forbidden):
        await forward.check_access(http, "/pf")


@pytest.mark.parametrize(("address", "family"), [("127.0.0.1", socket.AF_INET), ("::1", socket.AF_INET6)])
def test_the_address_decides_the_family(monkeypatch, address, family):
    monkeypatch.setattr(socket, "create_server", lambda _address, family: family)
    assert forward.listen(address, 0) == family
