"""Goal: the client gives the core the right credentials and requests, and turns responses into the right results.
Method: a core that records its calls."""

import json
from unittest.mock import Mock

import knarr.client
import pytest
from knarr.client import errors, http
from knarr.client.errors import InputError, error_from_response
from knarr.client.http import HttpClient, Written, delete_options
from knarr.client.kubeconfig import Connection
from knarr.client.protocol import Preconditions
from knarr.client.resources import NODES, PODS
from knarr.client.wire import Blocking


@pytest.fixture(autouse=True)
def core(monkeypatch):
    monkeypatch.setattr(http, "Transport", lambda _servers, **options: Mock(options=options))


def client(**fields):
    return HttpClient(Connection(("https://a",), **fields), wire=Blocking())


FILES = {"certificate": b"c", "key": b"k", "files": ("crt", "key")}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"token": "t", "token_file": "f"}, {"login": {"file": "f", "token": "", "basic": ""}}),
        ({"token": "t", "exec": {"command": "a"}}, {"login": {"command": "a"}}),
        (FILES, {"login": {"certificate": "crt", "key": "key"}, "certificate": b""}),
        (FILES | {"token": "t"}, {"login": {"file": "", "token": "t", "basic": ""}, "certificate": b"c"}),
        ({"ca": b"a", "ca_file": ("ca", b"a")}, {"ca_file": "ca"}),
        ({"ca": b"replaced", "ca_file": ("ca", b"a")}, {"ca_file": ""}),
    ],
)
def test_files_are_read_again_unless_something_replaces_them(fields, expected):
    options = client(**fields).transport.options
    assert {name: options[name] for name in expected} == expected


@pytest.mark.parametrize("token", ["", "new"])
async def test_a_forked_child_gets_its_own_connections_with_the_current_token(monkeypatch, token):
    monkeypatch.setattr(http, "_clients", set())
    monkeypatch.setattr(http, "_inherited", [])
    async with client() as subject:
        parents = subject.transport
        if token:
            subject.set_token(token)
        http._detach_from_parent()
    for transport in (parents, subject.transport):
        assert [each.args for each in transport.set_token.call_args_list] == ([(token,)] if token else [])
    assert (parents.close.called, subject.transport.close.called, http._inherited) == (False, True, [parents])


@pytest.mark.parametrize("end", [None, []], ids=["ended", "timed out"])
async def test_a_watch_asks_for_whole_seconds_and_is_closed_at_its_end(end):
    subject = client()
    events = subject.transport.stream.return_value
    events.next.side_effect = [[{"type": "ADDED", "object": {}}], end]
    assert [each async for each in subject.watch(PODS, timeout_seconds=0.5, bookmarks=False)] == [("ADDED", {})]
    assert subject.transport.stream.call_args.args[1] == "/api/v1/pods?watch=true&timeoutSeconds=1"
    assert events.close.called


async def test_a_watch_waits_for_the_rest_of_its_time_and_raises_an_error_event():
    subject = client()
    events = subject.transport.stream.return_value
    events.next.return_value = [{"type": "ERROR", "object": {"code": 410}}]
    with pytest.raises(errors.Expired):
        await anext(subject.watch(PODS, timeout_seconds=10**6))
    assert 0 < events.next.call_args.args[1] <= 10**6


async def test_a_stream_says_when_it_is_open():
    subject, seen = client(), []
    subject.transport.stream.return_value.next.side_effect = [b"a", None]
    async for chunk in subject.stream("/log", on_open=lambda: seen.append("open")):
        seen.append(chunk)
    assert seen == ["open", b"a"]


async def test_a_request_has_its_query_and_its_own_timeout_or_the_clients():
    subject = client()
    subject.transport.request.return_value = ("name", "uid", 3)
    await subject.request("GET", "/a?b=c", params={"d": "e f"}, timeout_seconds=5)
    await subject.blocking().request("GET", "/a")
    sent = [(each.args[2], each.kwargs["timeout"]) for each in subject.transport.request.call_args_list]
    assert sent == [("/a?b=c&d=e%20f", 5), ("/a", 60)]
    assert await subject.write("POST", "/a", {}) == Written("name", "uid", 3)


@pytest.mark.parametrize(
    ("slip", "message"),
    [
        (lambda c: c.delete(PODS, "", "n"), "would delete all pods"),
        (lambda c: c.list(PODS, label_selector={"a": "b"}), "labelSelector must be a string"),
        (lambda c: c.request("GET", "/", params={"a": None}), "must be a string"),
        (lambda c: c.request("GET", "/", params={"a": {}}), "pass an object as body="),
    ],
)
async def test_a_wrong_argument_sends_nothing(slip, message):
    subject = client()
    with pytest.raises(InputError, match=message):
        await slip(subject)
    assert not subject.transport.request.called


def test_a_deletion_has_only_its_given_options():
    empty = {"apiVersion": "v1", "kind": "DeleteOptions"}
    assert delete_options(None, "", Preconditions()) == empty
    given = {"gracePeriodSeconds": 0, "propagationPolicy": "Orphan", "preconditions": {"uid": "u"}}
    assert delete_options(0, "Orphan", Preconditions("u")) == empty | given
    assert NODES.path("ignored", "a") == "/api/v1/nodes/a"


def status(**fields):
    return json.dumps({"kind": "Status"} | fields).encode()


@pytest.mark.parametrize(
    ("body", "header", "expected"),
    [
        (status(reason="AlreadyExists", message="m"), None, (errors.AlreadyExists, 409, "m", None)),
        (status(code=429, details={"retryAfterSeconds": 3}), None, (errors.TooManyRequests, 429, "answered 429", 3)),
        (status(code=429, details={"retryAfterSeconds": 3}), 1, (errors.TooManyRequests, 429, "answered 429", 1)),
        (b'{"code":404}', 2, (errors.Conflict, 409, '{"code":404}', 2)),
        (b"[]", None, (errors.Conflict, 409, "[]", None)),
        (b"", None, (errors.Conflict, 409, "answered 409", None)),
    ],
)
def test_a_status_decides_the_error_and_otherwise_the_code(body, header, expected):
    error = error_from_response(409, body, header)
    assert (type(error), error.code, error.message.removeprefix("the server "), error.retry_after) == expected


def test_the_package_has_only_its_listed_names():
    assert not hasattr(knarr.client, "InputError")
    assert type(http.transport_error(0, b"down", None)) is knarr.client.ConnectionFailed
