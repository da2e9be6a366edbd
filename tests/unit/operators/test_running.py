"""Goal: an operator compares itself with the server, and is ready only if it could work. Method: a server that answers
discovery, in skipped time."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Annotated
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.client.errors import ConnectionFailed, Forbidden
from knarr.client.kubeconfig import Connection
from knarr.client.resources import PODS
from knarr.controllers.runtime.lease import Election
from knarr.operators import Controller, Itself, Plan, Resource, Row, Watch, Write, Writes, running
from knarr.operators.election import ElectionWithSubstitute

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.support.memory_api import MemoryApi

WEBS = Resource("example.com", "v1", "webs", "Web")


class Web(Row):
    image: Annotated[str, "imgae"]


class Misspelled(Row):
    phase: Annotated[str, "status.phaze"]


C = Controller("c", "c", (Watch(WEBS, Row, (Itself(),)),), (), lambda *_: Plan())


class Server(MemoryApi):
    """Serves pods, and from the second `webs_from` on also webs, with their schema and a status subresource."""

    def __init__(self, webs_from=0, error=None):
        super().__init__()
        self.served = [PODS, WEBS]
        self.webs_from = webs_from
        self.discoveries = []
        self.failures = {".*": error} if error else {}
        kind = {"group": "example.com", "version": "v1", "kind": "Web"}
        web = {"type": "object", "properties": {"image": {}}, "x-kubernetes-group-version-kind": [kind]}
        self.responses["/openapi/v3/apis/example.com/v1"] = {"components": {"schemas": {"other": {}, "web": web}}}

    def _discovery(self, is_core):
        document = super()._discovery(is_core)
        if is_core:
            self.discoveries.append(elapsed())
            return document
        document["items"][0]["versions"][0]["resources"][0]["subresources"] = [{"subresource": "status"}]
        return document if elapsed() >= self.webs_from else {"items": []}


def operator(controller=C, server=None, namespace=""):
    created = running.Operator([controller], Connection(("http://127.0.0.1:1",)), namespace)
    created._client = server or Server()
    created.reports = []
    created.report = created.reports.append
    return created


@pytest.mark.parametrize(
    ("changes", "report"),
    [
        ({}, ""),
        ({"watches": (Watch(WEBS, Row),)}, "c never reconciles"),
        ({"watches": (Watch(WEBS, Row),), "initial": ("/a",)}, ""),
        ({"watches": (), "catalog": True, "ownership": True}, ""),
        ({"watches": (*C.watches, Watch(WEBS, Web), Watch(PODS, Row))}, "'imgae' of Web: no field 'imgae'; did you"),
        ({"watches": (*C.watches, Watch(PODS, Misspelled))}, "did you mean 'phase'"),
        ({"writes": (Writes(replace(WEBS, plural="web"), "get"),)}, "did you mean Resource("),
        ({"writes": (Writes(replace(WEBS, plural="webs/scale"), "get"),)}, ""),
        ({"writes": (Writes(replace(WEBS, group="other.example"), "get"),)}, ""),
        ({"writes": (Writes(replace(WEBS, plural="boats", kind="Boat"), "get"),)}, ""),
    ],
)
@on_jumping_clock
async def test_a_declaration_that_cannot_work_is_reported(changes, report):
    subject = operator(replace(C, **changes))
    await subject._compare_until_served()
    assert len(subject.reports) == bool(report) and report in "".join(subject.reports)
    assert subject.compared.is_set() and elapsed() == 0


@on_jumping_clock
async def test_a_kind_that_is_installed_later_is_compared_then():
    server = Server(webs_from=100)
    subject = operator(replace(C, watches=(Watch(WEBS, Web, (Itself(),)),)), server)
    await subject._compare_until_served()
    assert (server.discoveries[:3], server.discoveries[-2:]) == ([0, 0.25, 0.75], [63.75, 123.75])
    assert len(subject.reports) == 1


@on_jumping_clock
async def test_a_bug_in_the_comparison_is_a_failure_and_ends_it():
    bug = KeyError("bug")
    subject = operator(server=Server(error=bug))
    subject.on_failure = Mock()
    await subject._compare_until_served()
    subject.on_failure.assert_called_once_with("c", "", bug)


@pytest.mark.parametrize(
    ("write", "report"),
    [
        (Write("patch", WEBS, "a", "b", {"status": {}}, "status"), ""),
        (Write("patch", WEBS, "a", "b", {"spec": {}}), ""),
        (Write("patch", WEBS, "a", "b", {"spec": {}, "status": {}}), ""),
        (Write("patch", WEBS, "a", "b", {"spec": {}, "status": {}}, "status"), ""),
        (Write("patch", WEBS, "a", "b", b"{}"), ""),
        (Write("create", WEBS, "a", "b", {"status": {}}), ""),
        (Write("patch", PODS, "a", "b", {"status": {}}), ""),
        (Write("patch", replace(WEBS, version="v2"), "a", "b", {}, "other"), ""),
        (Write("patch", WEBS, "a", "b", {}, "stauts"), "did you mean 'status'"),
        (Write("apply", WEBS, "a", "b", {"kind": "Web", "status": {}}), "ignores the status"),
        (Write("patch", WEBS, "a", "b", {"spec": {}}, "status"), "ignores the spec"),
    ],
)
@on_jumping_clock
async def test_a_write_that_the_server_would_ignore_is_reported(write, report):
    subject = operator()
    await subject._compare_until_served()
    subject.check_write(write)
    assert len(subject.reports) == bool(report) and report in "".join(subject.reports)


def test_each_warning_is_logged_once(caplog):
    subject = running.Operator([C], Connection(("http://127.0.0.1:1",)), "")
    for _ in range(2):
        subject.report("a")
        subject.on_written(SimpleNamespace(transport=SimpleNamespace(warnings=lambda: ["b"])))
    assert [each.cause for each in caplog.records if each.name == running.__name__] == ["a", "b"]


@pytest.mark.parametrize(
    ("account", "namespace", "expected"),
    [("c", "", ElectionWithSubstitute), ("c", "shop", Election), ("lock", "", Election), ("No Name", "", Election)],
)
def test_only_a_lease_that_the_roles_may_lack_has_a_substitute(account, namespace, expected):
    subject = operator(replace(C, account=account), namespace=namespace)
    assert type(subject.create_election(None, "lock", "me")) is expected


@on_jumping_clock
async def test_an_operator_is_ready_if_it_works_or_could_take_over():
    server = Server()
    subject = operator(replace(C, watches=(*C.watches, Watch(PODS, Row, deferred=True))), server)
    assert await subject._why_unready() == "the watched kinds have not been listed yet"
    subject.election = SimpleNamespace(last_error="denied", is_held=lambda: True)
    assert await subject._why_unready() == "the Lease is not available: denied"
    subject.election.last_error = ""
    assert await subject._why_unready() == "the watched kinds have not been listed yet"
    subject.election.is_held = lambda: False
    assert await subject._why_unready() == ""
    subject.election = None
    subject.queues["c"] = Mock()
    assert (await subject._why_unready(), server.requests.count(f"GET {WEBS.path()}")) == ("", 1)
    subject.sources[WEBS] = SimpleNamespace(informer=SimpleNamespace(failures=1))
    server.failures[".*"] = Forbidden(403, "", "denied")
    assert (await subject._why_unready()).startswith("webs.example.com cannot be listed: ")


@pytest.mark.parametrize("is_stopped", [False, True])
@on_jumping_clock
async def test_it_works_without_a_comparison_unless_it_is_stopped_and_leaves_nothing_behind(monkeypatch, is_stopped):
    serve, start_server, stop = AsyncMock(), AsyncMock(return_value=Mock()), asyncio.Event()
    monkeypatch.setattr(running, "serve", serve)
    monkeypatch.setattr(running, "stop_on_signals", lambda: stop)
    monkeypatch.setattr(asyncio, "start_server", start_server)
    if is_stopped:
        stop.set()
    await operator(server=Server(error=ConnectionFailed("down"))).serve(lease="lock", port=8080)
    assert [(call.args[0].lease, call.args[1]) for call in serve.call_args_list] == [("lock", stop)] * (not is_stopped)
    assert start_server.call_args.args[1:] == (None, 8080) and start_server.return_value.close.called
    assert asyncio.all_tasks() == {asyncio.current_task()}
