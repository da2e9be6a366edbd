"""Goal: a command times out only by its own fault, and no other command is ended. Method: a scripted runtime in
skipping time."""

import asyncio
from itertools import count

import pytest
from knarr.agent.runtime import ExecResult, RuntimeCallError, commands, cri_commands
from knarr.containerd.api import task_events_pb2
from knarr.kits.grpc import unix_channel

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.support.polling import until
from tests.unit.agent.runtime.fake_cri import Failure, serving

SUCCESS = ExecResult(0, b"", b"")
FOREVER = 1e6


class Runtime:
    """Like the CRI, it does not say which process belongs to a request."""

    def __init__(self, monkeypatch):
        self.commands = commands.Commands()
        self.pids = count(1)
        self.unfinished = {}  # the event that ends each command, by pid
        self.exited = set()  # the commands that have left a child with the output
        self.ended, self.killed = [], []
        self.is_traceable = True
        monkeypatch.setattr(commands, "_has_process", lambda pids: bool(pids & self.unfinished.keys() - self.exited))
        monkeypatch.setattr(asyncio, "to_thread", self.end_session)

    async def end_session(self, _function, pid, _container):
        if not self.is_traceable:
            raise PermissionError
        self.ended.append(pid)
        self.unfinished[pid].set()

    async def execute(self, seconds, start_delay=0, response_delay=0):
        await asyncio.sleep(start_delay)
        self.unfinished[pid := next(self.pids)] = ended = asyncio.Event()
        asyncio.get_running_loop().call_later(seconds, ended.set)
        try:
            await ended.wait()
        except asyncio.CancelledError:
            self.killed.append(pid)
            raise
        del self.unfinished[pid]
        await asyncio.sleep(response_delay)
        return SUCCESS

    async def run(self, limit, *arguments, **keywords):
        def make_request():
            earlier = set(self.unfinished)

            async def running():
                return self.unfinished.keys() - earlier

            return commands.Request(self.execute(*arguments, **keywords), running)

        try:
            return await self.commands.run("c", limit, make_request)
        except RuntimeCallError as error:
            return error


@pytest.fixture
def runtime(monkeypatch):
    return Runtime(monkeypatch)


@on_jumping_clock
async def test_only_the_command_that_times_out_is_ended(runtime):
    slow, hanging, hook = await asyncio.gather(runtime.run(10, 8), runtime.run(1, FOREVER), runtime.run(0, 5000))
    assert (slow, hanging.timed_out, hook) == (SUCCESS, True, SUCCESS)
    assert (runtime.ended, runtime.killed) == ([2], [])


@pytest.mark.parametrize("delay", ["start_delay", "response_delay"])
@on_jumping_clock
async def test_a_slow_runtime_fails_no_probe(runtime, delay):
    assert await runtime.run(1, 0.9, **{delay: 60}) == SUCCESS
    error = await runtime.run(1, 0.9, **{delay: FOREVER})
    assert "too slow" in str(error) and not error.timed_out


@on_jumping_clock
async def test_a_users_command_is_not_taken_for_the_probe(runtime):
    probe = asyncio.create_task(runtime.run(1, FOREVER, start_delay=0.2))
    users = asyncio.create_task(runtime.execute(30, start_delay=0.1))
    assert (await probe).timed_out and elapsed() < 2
    await users
    assert runtime.ended == []
    await asyncio.sleep(commands.RETRY_SECONDS_MAX)
    assert runtime.ended == [2]


@pytest.mark.parametrize("limit", [0, 30, 3600])
@pytest.mark.parametrize("cancelled_at", [0.1, 1, 5])
@on_jumping_clock
async def test_a_cancelled_command_is_ended_before_the_runtime_can_kill_it(runtime, limit, cancelled_at):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(runtime.run(limit, FOREVER, start_delay=2), cancelled_at)
    await runtime.commands.close()
    assert (runtime.ended, runtime.killed) == ([1], [])


@pytest.mark.parametrize(("limit", "message", "ended"), [(30, "timed out", [1]), (3600, "background process", [])])
@on_jumping_clock
async def test_a_background_process_with_the_output_is_ended_only_for_a_probe(runtime, limit, message, ended):
    runtime.exited.add(1)
    assert message in str(await runtime.run(limit, FOREVER)) and elapsed() < 3 * commands.DRAIN_SECONDS
    await runtime.commands.close()
    assert runtime.ended == ended


@on_jumping_clock
async def test_commands_that_cannot_be_ended_do_not_pile_up(runtime):
    runtime.is_traceable = False
    for _ in range(3 * commands.HANGING_MAX):
        assert (await runtime.run(1, FOREVER)).timed_out
    assert len(runtime.unfinished) == commands.HANGING_MAX
    assert await runtime.run(0, 1) == SUCCESS, "a hook still runs"
    runtime.is_traceable = True
    await asyncio.sleep(2 * commands.RETRY_SECONDS_MAX)
    assert (await runtime.run(1, 0.5), runtime.unfinished, runtime.killed) == (SUCCESS, {}, [])


async def test_containerd_is_asked_about_the_commands_that_its_events_name(tmp_path_factory):
    async with serving(tmp_path_factory.mktemp("c")) as server, unix_channel(server.endpoint) as channel:
        finder = cri_commands.CommandFinder(channel)
        finder._follow_events = asyncio.Event().wait
        running, other = finder.watch("c"), finder.watch("other")
        finder._record(task_events_pb2.TaskExecStarted(container_id="c", exec_id="e", pid=7))
        server.responses["Tasks.Get"] = {}
        assert (await running(), await other(), await finder.watch("c")()) == ({7}, set(), set())
        assert server.requests["Tasks.Get"][0].exec_id == "e"
        server.responses["Tasks.Get"] = Failure("NOT_FOUND", "no")
        assert await running() == set()
        server.responses["Tasks.Get"] = Failure("INTERNAL", "no")
        with pytest.raises(RuntimeCallError, match="the state of the command is unknown"):
            await running()
        finder.close()


async def test_the_commands_of_another_runtime_are_searched_among_the_processes(tmp_path_factory, monkeypatch):
    leaders, living = {7, 8}, {7}
    monkeypatch.setattr(cri_commands.sessions, "command_sessions", lambda *_: set(leaders))
    monkeypatch.setattr(cri_commands.sessions, "is_running", lambda session, _: session in living)
    async with serving(tmp_path_factory.mktemp("c")) as server, unix_channel(server.endpoint) as channel:
        server.responses["Events.Subscribe"] = Failure("UNIMPLEMENTED", "no")
        running = cri_commands.CommandFinder(channel).watch("c")
        assert await until(running) == {7, 8}
        leaders.clear()
        assert await running() == {7}
