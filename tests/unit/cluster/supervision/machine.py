"""A machine whose processes, systemd and network namespaces are made up. Only pipes and files are real."""

import json
import os
import select
import signal
import subprocess
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from knarr.cluster import lifecycle
from knarr.cluster.child import create_memory_file
from knarr.cluster.supervision import handover, host_watch, node_netns, notify, processes, supervisor, systemd
from knarr.network import claim

from tests.unit.cluster.host_fakes import Overlay

REPORTS = {"ready": b'{"ready": true, "version": "9"}\n', "refuse": b'{"refused": "no disk", "hint": "add one"}\n'}


def is_at_end(reader):
    """Whether all writers have closed a pipe."""
    poll = select.poll()
    poll.register(reader)
    return any(event & select.POLLHUP for _, event in poll.poll(0))


class FakeProcess:
    """Stands in for both `Process` and `Popen`. `behavior` is ready, refuse, crash or hang."""

    def __init__(self, machine, name, pid, behavior="hang"):
        self.name = name
        self.pid = pid
        self.behavior = behavior
        self.status = None
        self.cgroup = "/session"
        self.is_supervised = True
        self.report = self.hold = None
        self.on_signal = lambda _number: self.exit(0)
        self._machine = machine
        self._watchers = []

    def act(self):
        if not self.alive() or self.behavior == "hang" or (self.hold is not None and not is_at_end(self.hold)):
            return
        behavior, self.behavior = self.behavior, "hang"
        self._machine.events.append(f"{self.name} {behavior}")
        if behavior in REPORTS and self.report is not None:
            os.write(self.report, REPORTS[behavior])
        if behavior != "ready" or self.report is None:
            self.exit(int(behavior != "ready"))

    def exit(self, status):
        if self.alive():
            self.status = status
            for descriptor in filter(None, (self.report, self.hold, *self._watchers)):
                os.close(descriptor)

    def alive(self):
        return self.status is None

    def open(self):
        reader, writer = os.pipe()
        self._watchers.append(writer)
        return reader

    def signal(self, number):
        self._machine.events.append(f"{self.name} {signal.Signals(number).name}")
        self.on_signal(number)

    def end(self, _seconds):
        if self.alive():
            self.signal(signal.SIGTERM)

    def wait(self, seconds):
        self.act()
        if self.alive():
            self._machine.clock.sleep(max(seconds, 1))
        return not self.alive()

    def to_json(self):
        return {"pid": self.pid}

    def busy_seconds(self):
        return 0.0

    def has_environment(self, _name):
        return self.is_supervised

    def as_child(self):
        def wait(seconds=None):
            self.act()
            assert seconds or not self.alive(), f"waiting for {self.name} would never end"
            return self.status

        return SimpleNamespace(pid=self.pid, wait=wait, poll=lambda: self.status, kill=lambda: self.exit(-9))


class Machine:
    def __init__(self, clock):
        self.clock = clock
        self.events = []
        self.starts = []  # The name of each started process, with the seconds on the clock.
        self.behaviors = {}  # For each name, what its next processes do, or what their start raises.
        self.handlers = {}
        self.schedule = []  # Seconds, and what happens then.
        self.myself = FakeProcess(self, "supervisor", os.getpid())
        self.processes = [self.myself]
        self.unit = None  # The properties of knarr.service, if systemd runs.
        self.on_restart = lambda: None
        self.namespace = 1  # That of this process.
        self.marks = {}  # The owner of each existing namespace.

    def add(self, name, behavior="hang"):
        self.processes.append(FakeProcess(self, name, 10**7 + len(self.processes), behavior))
        return self.processes[-1]

    def running(self, name, _directory=""):
        return [each for each in self.processes if each.name == name and each.alive()]

    def of(self, pid):
        return next((each for each in self.processes if each.pid == pid and each.alive()), None)

    def spawn(self, arguments, environment, stdin):
        name = arguments[0]
        behavior = (self.behaviors.get(name) or ["ready"]).pop(0)
        if isinstance(behavior, OSError):
            raise behavior
        self.starts.append((name, round(self.clock.elapsed, 1)))
        process = self.add(name, behavior)
        if notify.FD_VARIABLE in environment:
            process.report = os.dup(int(environment[notify.FD_VARIABLE]))
        if notify.HELD_VARIABLE in environment:
            process.hold = os.dup(stdin)
        return process.as_child()

    def start_times(self, name):
        return [seconds for each, seconds in self.starts if each == name]

    def poll(self):
        real = select.poll()

        def wait(milliseconds):
            self.clock.sleep(0)
            while self.schedule and self.schedule[0][0] <= self.clock.elapsed:
                self.schedule.pop(0)[1]()
                milliseconds = 0
            for process in self.processes:
                process.act()
            if not (events := real.poll(0)):
                self.clock.sleep(milliseconds / 1000 and max(milliseconds / 1000, 0.001))
            return events

        return SimpleNamespace(register=real.register, poll=wait)

    def systemctl(self, words, **_options):
        verb, output = words[1], ""
        if verb == "show":
            output = str(self.unit.get(words[3].removeprefix("--property="), ""))
        elif verb == "is-system-running":
            output = self.unit.get("system", "running")
        else:
            self.events.append(f"systemctl {verb}")
            self.unit |= {"UnitFileState": f"{verb}d"} if verb in ("enable", "disable") else {}
        if verb == "restart":
            self.on_restart()
        code = int(self.unit.get("fails") == verb or verb == "is-system-running")
        return subprocess.CompletedProcess(words, code, output + "\n", "it  went\nwrong")

    def install_unit(self, config):
        systemd.RUNTIME_UNITS.mkdir()
        self.unit = {"ExecStart": f"argv[]=knarr up --data-dir {config.data_dir} ;"}

    def run_cluster(self, config, **state):
        """Pretend that a supervisor runs, with all roles."""
        roles = {name: self.add(name).to_json() | {"ready": True, "restarts": 2} for name in config.processes}
        state = {"supervisor": self.add("up").to_json(), "config": repr(config), "roles": roles} | state
        config.paths.run.mkdir(exist_ok=True)
        config.paths.state.write_text(json.dumps(state))

    def open_namespace(self, inode):
        if inode not in self.marks:
            return None
        descriptor = create_memory_file("namespace")
        os.write(descriptor, b"%d" % inode)
        return descriptor

    @contextmanager
    def inside(self, descriptor=None):
        before = self.namespace
        self.namespace = 0 if descriptor is None else int(os.pread(descriptor, 9, 0))
        yield
        self.namespace = before

    def check_claim(self, node, *_):
        if (mark := self.marks.get(self.namespace)) and mark.node != node:
            raise claim.ClaimError("another node is here", "stop it")

    @contextmanager
    def claim(self, mark, *_):
        self.check_claim(mark.node)
        self.marks[self.namespace] = mark
        yield

    def record(self, event):
        return lambda *_, **__: self.events.append(event.format(self.namespace))


@pytest.fixture(autouse=True)
def machine(world, tmp_path, monkeypatch):
    made = Machine(world.clock)
    patch = monkeypatch.setattr
    lookup = SimpleNamespace(of=made.of, from_json=lambda entry: made.of((entry or {}).get("pid")))
    for module in (supervisor, processes, lifecycle, systemd):
        patch(module, "Process", lookup)
    for module in (processes, lifecycle):
        patch(module, "find_by_command_line", made.running)
    for module in (supervisor, handover, host_watch):
        patch(module, "time", world.clock)

    def popen(arguments, stdin, env=(), **_options):
        return made.spawn(arguments, env, stdin)

    patch(supervisor, "knarr_command", list)
    patch(supervisor, "subprocess", Overlay(subprocess, Popen=popen))
    patch(supervisor, "fork_command", lambda _program, *rest: made.spawn(*rest[:3]))
    patch(supervisor, "select", Overlay(select, poll=made.poll))
    patch(supervisor, "signal", Overlay(signal, signal=made.handlers.__setitem__, set_wakeup_fd=made.record("wakeup")))
    patch(supervisor.stop_notice, "announce", lambda _config: None)
    patch(supervisor, "until_tick", lambda period: period)
    patch(supervisor, "containerd_and_shims", lambda _config: made.running("containerd"))
    patch(supervisor, "log_format", Overlay(supervisor.log_format, set_python_level=lambda _level: None))

    as_root = {"geteuid": lambda: 0, "path": Overlay(os.path, samefile=lambda *_: made.namespace == 1)}
    patch(systemd, "os", Overlay(os, **as_root))
    patch(systemd, "subprocess", Overlay(subprocess, run=made.systemctl))
    patch(systemd, "cgroup_of", lambda pid: made.of(pid).cgroup)
    for name in ("RUNTIME_UNITS", "ENABLED_UNITS"):
        patch(systemd, name, tmp_path / name)
    patch(systemd, "CGROUP_ROOTS", (tmp_path / "cgroup",))

    namespaces = SimpleNamespace(
        own_inode=lambda: made.namespace,
        find=made.open_namespace,
        mount_points=lambda inode: [f"/run/netns/{inode}"],
        inside_namespace=made.inside,
        inside_new_namespace=made.inside,
    )
    patch(node_netns, "netns", namespaces)
    owner = {"read_owner_mark": lambda: made.marks.get(made.namespace)}
    patch(node_netns, "claim", Overlay(claim, check_available=made.check_claim, claim_namespace=made.claim, **owner))
    patch(node_netns, "remove_leftovers", made.record("leftovers removed"))
    patch("knarr.agent.remove_node", made.record("pods removed in {}"))
    patch("knarr.agent.end_lost_node", made.record("lost pods removed in {}"))
    patch("knarr.network.remove.remove_network", made.record("network removed in {}"))
    monkeypatch.delenv(notify.FD_VARIABLE, raising=False)
    yield made
    for process in made.processes:
        process.exit(0)
