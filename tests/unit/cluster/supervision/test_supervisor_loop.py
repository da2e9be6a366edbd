"""Goal: the supervisor starts, restarts, adopts and stops the roles at the right times. Method: its whole loop on a
made-up machine, with events at given seconds."""

import dataclasses
import os
import signal

import pytest
from knarr.cluster.config import load
from knarr.cluster.pki import host_certificates, prepare
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures, handover, host_watch, processes, supervisor, systemd
from knarr.cluster.supervision.supervisor import Supervisor

from tests.unit.cluster.host_fakes import NODE_IP, A, failing, new_master, new_node, refused, write_files

STOPS = ["agent SIGTERM", "controllers SIGTERM", "server SIGTERM"]


@pytest.fixture
def config(tmp_path):
    return new_master(tmp_path / "data")


@pytest.fixture
def run(machine):
    """Supervises until SIGTERM at `until`. Returns the state file and the refusals as they were then."""

    def supervise(config, *schedule, until=10, fork=False):
        last = []

        def stop():
            last.extend((processes.read_state(config), failures.saved_refusals(config)))
            machine.handlers[signal.SIGTERM](0, None)

        machine.schedule = [*schedule, (until, stop)]
        running = Supervisor(config, machine.record("announced"))
        try:
            running.run(fork)
        finally:
            for descriptor in running.signal_pipe or ():
                os.close(descriptor)
        return last

    return supervise


def crash(machine, name):
    return lambda: machine.running(name)[0].exit(1)


@pytest.mark.parametrize("fork", [False, True])
def test_a_run_starts_the_server_first_stops_it_last_and_leaves_nothing(machine, config, run, monkeypatch, fork):
    monkeypatch.setattr(supervisor, "is_single_threaded", lambda: True)
    monkeypatch.setattr(*((supervisor.subprocess, "Popen") if fork else (supervisor, "fork_command")), None)
    write_files(config.paths.run, dict.fromkeys(("log-level", "handover", "renewal-failures"), b"debug"))
    failures.save_refusal(config, failures.UP, Refusal("earlier"))
    state, refusals = run(config, fork=fork)
    assert machine.events == ["wakeup", "server ready", "controllers ready", "agent ready", "announced", *STOPS]
    assert state["announced"] and not refusals and state["supervisor"] == {"pid": os.getpid()}
    assert [(each["ready"], each["version"]) for each in state["roles"].values()] == [(True, "9")] * 3
    assert list(config.paths.run.iterdir()) == [config.paths.lock] and machine.handlers[signal.SIGHUP] == signal.SIG_IGN
    assert config.paths.log("agent").stat().st_mode & 0o777 == 0o600
    os.close(processes.try_lock(config))


def test_a_second_supervisor_is_refused(config, run, machine):
    lock = processes.try_lock(config)
    with refused("a cluster already runs"):
        run(config)
    os.close(lock)
    assert not machine.starts


@pytest.mark.parametrize(
    ("role", "behaviors", "message", "starts"),
    [
        ("server", ["refuse"], "no disk", 1),
        ("agent", ["refuse"], "no disk", 1),
        ("server", ["crash"] * 9, "server ended 3 times before it was ready: its log is empty", 3),
        ("server", ["hang"], "server is not ready after 60 s", 1),
    ],
)
def test_a_failed_first_start_stops_everything_and_is_saved(machine, config, run, role, behaviors, message, starts):
    machine.behaviors[role] = list(behaviors)
    failures.save_refusal(config, "controllers", Refusal("earlier"))
    with refused(message):
        run(config, until=100)
    assert list(failures.saved_refusals(config)) == [role] and len(machine.start_times(role)) == starts
    assert [each.name for each in machine.processes if each.alive()] == ["supervisor"]
    assert ("controllers ready" in machine.events) == (role == "agent") and "announced" not in machine.events


def test_a_stalled_agent_is_awaited_and_reported_once_a_minute(machine, config, run, caplog):
    machine.behaviors["agent"] = ["hang"]
    failures.save_refusal(config, "agent", Refusal("earlier"))
    state, refusals = run(config, until=130)
    assert caplog.messages.count("a role's start has stalled") == 2 and not state["announced"] and not refusals


def test_restarts_slow_down_until_a_role_has_run_steadily(machine, config, run):
    machine.behaviors["agent"] = ["ready", *["crash"] * 7]
    saved = []
    schedule = [(10, crash(machine, "agent")), (20, lambda: saved.append(failures.saved_refusals(config)))]
    state, refusals = run(config, *schedule, (100, crash(machine, "agent")), until=110)
    times = machine.start_times("agent")
    assert times[:-1] == pytest.approx([0, 10.4, 11.2, 12.8, 16, 22.4, 35.2, 50.2, 65.2], abs=0.1)
    assert 100 <= times[-1] < 102 and state["roles"]["agent"]["restarts"] == 9 and not refusals
    assert saved[0]["agent"].message.startswith("it ended before it was ready")
    assert machine.events.count("announced") == 1 and machine.start_times("server") == [0]


@pytest.mark.parametrize(("later", "saved"), [("refuse", ["no disk"]), ("hang", [])])
def test_a_server_that_fails_later_does_not_stop_the_others(machine, config, run, later, saved):
    machine.behaviors["server"] = ["ready", *[later] * 20]
    state, refusals = run(config, (4, crash(machine, "server")), until=70)
    assert [each.message for each in refusals.values()] == saved and state["roles"]["agent"]["ready"]


def test_a_lack_of_resources_ends_only_the_first_start(machine, config, run):
    machine.behaviors["agent"] = ["crash", OSError("no memory")]
    with pytest.raises(OSError, match="no memory"):
        run(config)
    machine.starts.clear()
    machine.clock.elapsed = 0
    machine.behaviors["agent"] = ["ready", OSError("no memory")]
    run(config, (40, crash(machine, "agent")), until=60)
    assert machine.start_times("agent") == [0, 55]


def test_a_full_disk_ends_only_the_first_start(machine, config, run, monkeypatch):
    def fill():
        monkeypatch.setattr(supervisor, "write_private", failing(OSError("full")))

    run(config, (2, fill), (4, crash(machine, "agent")))
    assert machine.events.count("agent ready") == 2
    with pytest.raises(OSError, match="full"):
        run(config)


@pytest.mark.parametrize(("change", "restarted"), [("", []), ("starting", ["agent"]), ("settings", processes.ROLES)])
def test_roles_are_adopted_if_they_are_ready_and_have_the_same_settings(machine, config, run, change, restarted):
    machine.run_cluster(config)
    failures.save_refusal(config, "server", Refusal("earlier"))
    if change == "starting":
        text = config.paths.state.read_text()
        config.paths.state.write_text('"ready": false'.join(text.rsplit('"ready": true', 1)))
    state, refusals = run(dataclasses.replace(config, max_pods=5) if change == "settings" else config)
    assert [name for name, _ in machine.starts] == list(restarted) and not refusals and state["announced"]
    assert state["roles"]["server"]["restarts"] == (0 if change == "settings" else 2)
    assert [each.name for each in machine.processes if each.alive()] == ["supervisor", "up"]


@pytest.mark.parametrize("is_unit", [True, False])
def test_a_unit_warns_of_a_lost_majority_and_stops_anyway(machine, config, run, monkeypatch, caplog, is_unit):
    if is_unit:
        machine.install_unit(config)
        machine.myself.cgroup = "/knarr.service"
        machine.unit["MainPID"] = os.getpid()
    config.paths.masters.write_text("{}")
    monkeypatch.setattr(supervisor, "run_in_child", lambda work, _: work())
    monkeypatch.setattr("knarr.cluster.api.majority.stop_warning", lambda _: "no majority")
    run(config)
    assert ("takes away the majority" in caplog.text) == is_unit and machine.events[-3:] == STOPS


@pytest.mark.parametrize("runtime", ["cri", "hollow"])
def test_a_unit_takes_the_containers_into_its_care(machine, config, run, tmp_path, runtime):
    machine.install_unit(config)
    machine.myself.cgroup = "/knarr.service"
    machine.unit |= {"MainPID": os.getpid(), "system": "stopping"}
    write_files(tmp_path / "cgroup/knarr.service", {"cgroup.procs": b""})
    containerd = machine.add("containerd")
    machine.add("containerd").cgroup = "/knarr.service"
    for _ in range(2):
        run(dataclasses.replace(config, runtime=runtime))
    is_real = runtime == "cri"
    assert (tmp_path / "cgroup/knarr.service/cgroup.procs").read_text() == str(containerd.pid) * is_real
    assert machine.events.count("systemctl daemon-reload") == is_real
    drop_ins = [path.read_text() for path in systemd.RUNTIME_UNITS.glob("*/*")]
    assert drop_ins == ["[Unit]\nBefore=knarr.service\n"] * 3 * is_real


@pytest.mark.parametrize("seconds", [86_400, -86_400])
def test_a_jump_of_the_clock_renews_the_certificates_and_restarts_the_roles(machine, config, run, seconds):
    def jump():
        machine.clock.wall_offset += seconds
        machine.events.clear()

    run(config, (4, jump))
    assert machine.events == [*STOPS, "certs ready", "server ready", "controllers ready", "agent ready", *STOPS]


def test_the_other_roles_run_even_if_the_server_refuses_after_a_jump(machine, config, run):
    machine.behaviors["server"] = ["ready", *["refuse"] * 20]
    state, _ = run(config, (4, lambda: setattr(machine.clock, "wall_offset", 0)))
    assert machine.events.count("agent ready") == 2 and state["roles"]["agent"]["ready"]


def test_a_new_address_is_saved_and_restarts_the_roles(machine, world, config, run, monkeypatch):
    config = dataclasses.replace(config, node_ip_detected=True)
    config.paths.masters.write_text(f'["{A}"]')
    world.addresses = [NODE_IP]
    errors = [OSError("full")]
    real_save = host_watch.save_new_address

    def save_new_address(*arguments):
        if errors:
            raise errors.pop()
        return real_save(*arguments)

    monkeypatch.setattr(host_watch, "save_new_address", save_new_address)
    state, _ = run(config, until=30)
    first, second = machine.start_times("server")
    assert second - first >= 20 and NODE_IP in state["server"] and not machine.start_times("certs")
    assert load(config.data_dir).node_ip == NODE_IP and not config.paths.masters.exists()


def test_a_node_checks_its_certificates_when_ready_and_again_after_failures(machine, tmp_path, run, monkeypatch):
    monkeypatch.setattr(supervisor, "RENEWAL_SECONDS", 100)
    monkeypatch.setattr(supervisor, "RENEWAL_SECONDS_MAX", 10)
    config = new_node(tmp_path / "node")
    machine.behaviors["certs"] = ["hang", OSError("no memory"), "ready", "hang"]
    counts = []
    run(config, (150, lambda: counts.append(config.paths.renewal_failures.read_text())), until=185)
    assert machine.start_times("certs") == pytest.approx([0, 80, 181], abs=1.5) and counts == ["2"]
    assert not machine.running("certs")


@pytest.mark.parametrize("is_due", [False, True])
def test_a_starting_node_renews_only_certificates_that_were_found_due(machine, tmp_path, run, monkeypatch, is_due):
    monkeypatch.setattr(host_certificates, "is_renewal_due", lambda _config: is_due)
    config = new_node(tmp_path / "node")
    prepare.ensure_certificates(config)
    run(config, until=5)
    assert len(machine.start_times("certs")) == is_due


def test_large_logs_are_rotated(config, run, monkeypatch):
    rotated = set()
    monkeypatch.setattr(supervisor, "rotate_if_large", lambda path: rotated.add(path.stem))
    run(config, until=1)
    assert rotated == {"supervisor", "containerd", *processes.ROLES}


def test_the_server_hands_over_before_any_role_stops(machine, config, run):
    def accept():
        (server,) = machine.running("server")
        config.paths.handover.write_text(str(server.pid))
        server.on_signal = lambda number: (
            config.paths.handover.unlink() if number == handover.SIGNAL else server.exit(0)
        )

    run(config, (2, accept))
    assert machine.events[-4:] == ["server SIGUSR1", *STOPS]


@pytest.mark.parametrize(("server_does", "seconds"), [("nothing", 11), ("work", 60), ("exit", 0), ("not listen", 0)])
def test_a_hand_over_is_awaited_only_while_it_makes_progress(machine, tmp_path, server_does, seconds):
    server = machine.add("server")
    marker = tmp_path / "handover"
    marker.write_text("1" if server_does == "not listen" else str(server.pid))
    if server_does != "exit":
        server.on_signal = lambda _number: None
    if server_does == "work":
        server.act = lambda: os.utime(marker, (0, machine.clock.elapsed))
    handover.request_handover(server, marker)
    assert machine.clock.elapsed == seconds and bool(machine.events) == (server_does != "not listen")


def test_a_report_may_arrive_in_pieces(machine, config, run):
    machine.behaviors["server"] = ["hang"]

    def write(piece):
        return lambda: os.write(machine.running("server")[0].report, piece)

    run(config, (2, write(b'{"ready"')), (4, write(b": true}\n")))
    assert "announced" in machine.events
