"""Goal: a command times out only by its own fault, and then soon. Method: a scripted containerd and Docker."""

import asyncio
import time
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.runtime import ExecResult, RuntimeCallError, containerd_execs
from knarr.agent.runtime.docker import exec_timeout
from knarr.containerd.api import task_events_pb2
from knarr.kits.grpc import unix_channel

from tests.support.polling import until
from tests.unit.agent.runtime.fake_cri import Failure, serving

SUCCESS = ExecResult(0, b"", b"")
LONG = 0.2  # many times the grace period


class Containerd:
    """Its commands have a timeout of zero."""

    def __init__(self, monkeypatch):
        self.kills = AsyncMock()
        monkeypatch.setattr(containerd_execs, "POLL_SECONDS", 0.001)
        monkeypatch.setattr(containerd_execs, "_kill_children", self.kills)
        monkeypatch.setattr(containerd_execs, "session_members", lambda *_: set())
        self.timeouts = containerd_execs.ExecTimeouts(Mock())
        self.timeouts._follow_events = asyncio.Event().wait
        self.timeouts._tasks = AsyncMock()

    def publish(self, topic, event):
        self.timeouts._record(Mock(topic=topic, event=Mock(value=event.SerializeToString())))

    def start(self, name, exit_code=None):
        self.publish(containerd_execs.STARTED, task_events_pb2.TaskExecStarted(container_id="c", exec_id=name))
        if exit_code is not None:
            ended = task_events_pb2.TaskExit(container_id="c", id=name, exit_status=exit_code)
            ended.exited_at.FromNanoseconds(time.time_ns())
            self.publish(containerd_execs.EXITED, ended)

    async def run(self, *requests):
        calls = [self.timeouts.run(request, "c", 0) for request in requests]
        return await asyncio.gather(*calls, return_exceptions=True)


@pytest.fixture
async def containerd(monkeypatch):
    made = Containerd(monkeypatch)
    yield made
    made.timeouts.close()


async def test_a_killed_command_fails_although_its_output_stays_open(containerd):
    async def request():
        containerd.start("probe", 137)
        containerd.start("a user's", 0)
        await asyncio.Event().wait()

    [error] = await containerd.run(request())
    assert error.timed_out
    assert [call.args[0].id for call in containerd.kills.call_args_list] == ["probe"]


async def test_a_command_that_has_not_started_is_not_blamed_for_another_one(containerd):
    released = asyncio.Event()
    asyncio.get_running_loop().call_later(LONG, released.set)

    async def request(is_started):
        if is_started:
            containerd.start("other")
        await released.wait()
        return SUCCESS

    assert await containerd.run(request(True), request(False)) == [SUCCESS, SUCCESS]


@pytest.mark.parametrize(("exit_code", "is_verdict"), [(None, False), (0, False), (137, True)])
async def test_a_reported_timeout_counts_only_if_a_command_was_killed(containerd, exit_code, is_verdict):
    async def request():
        if exit_code is not None:
            containerd.start("probe", exit_code)
        raise RuntimeCallError("deadline exceeded", timed_out=True)

    [error] = await containerd.run(request())
    assert (error.timed_out, containerd.kills.called) == (is_verdict, is_verdict)


@pytest.mark.parametrize(
    ("seconds", "exit_code", "fails"), [(3600, 0, True), (3600, None, False), (30, 0, False)], ids=str
)
async def test_a_long_timeout_is_not_spent_on_a_background_process(containerd, monkeypatch, seconds, exit_code, fails):
    monkeypatch.setattr(containerd_execs, "DRAIN_SECONDS", 0.001)

    async def request():
        containerd.start("a user's", 0)
        containerd.start("hook", exit_code)
        await asyncio.sleep(5 if fails else LONG)
        return SUCCESS

    [outcome] = await asyncio.gather(containerd.timeouts.run(request(), "c", seconds), return_exceptions=True)
    assert "background process" in str(outcome) if fails else outcome == SUCCESS
    assert not containerd.kills.called


async def test_the_timeout_does_not_run_until_docker_has_started_the_command(monkeypatch):
    monkeypatch.setattr(exec_timeout, "POLL_SECONDS", 0.001)
    output = asyncio.create_task(asyncio.sleep(LONG))
    await exec_timeout.await_command(AsyncMock(**{"call.return_value": {"Pid": 0}}), "c", "e", output, 0)
    assert output.done()


@pytest.mark.parametrize(("state", "message"), [("NOT_FOUND", ""), ("INTERNAL", "the state of the command is unknown")])
async def test_containerd_is_asked_about_the_commands_that_its_events_name(
    tmp_path_factory, monkeypatch, state, message
):
    async def request():
        await until(lambda: len(server.requests["Tasks.Get"]) > 2 * containerd_execs.GRACE_POLLS)
        return SUCCESS

    monkeypatch.setattr(containerd_execs, "POLL_SECONDS", 0.001)
    monkeypatch.setattr(containerd_execs, "session_members", lambda *_: set())
    started = task_events_pb2.TaskExecStarted(container_id="c", exec_id="e").SerializeToString()
    async with serving(tmp_path_factory.mktemp("c")) as server, unix_channel(server.endpoint) as channel:
        server.responses["Events.Subscribe"] = [{"topic": containerd_execs.STARTED, "event": {"value": started}}]
        server.responses["Tasks.Get"] = Failure(state, "no")
        [outcome] = await asyncio.gather(
            containerd_execs.ExecTimeouts(channel).run(request(), "c", 0), return_exceptions=True
        )
    assert message in str(outcome) and (outcome == SUCCESS) == (not message)
    assert server.requests["Tasks.Get"][0].exec_id == "e"


@pytest.mark.parametrize(("process", "kills"), [(None, 1), ("a virtual machine", 0)])
async def test_children_are_killed_only_if_the_pid_was_the_commands_own(monkeypatch, process, kills):
    monkeypatch.setattr(containerd_execs, "Process", Mock(of=lambda _: process))
    monkeypatch.setattr(containerd_execs, "kill_session", kill := Mock())
    await containerd_execs._kill_children(containerd_execs._Command("c", "e", 7, 0.0))
    assert [call.args for call in kill.call_args_list] == [(7, "c", set())] * kills
