"""Goal: `up` and `down` act only on their own cluster, with or without systemd, and report why a start failed. Method:
the commands on a made-up machine."""

import dataclasses
import json
import os
import shutil
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from knarr.agent import AgentError
from knarr.cluster import lifecycle
from knarr.cluster.api import old_masters
from knarr.cluster.api.peers import Peer
from knarr.cluster.config import load
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import synced
from knarr.cluster.supervision import failures, node_netns, notify, processes, systemd

from tests.unit.cluster.host_fakes import Overlay, failing, new_master, new_node, refused, write_files

CHECKS = ["etcd checked", "keys checked", "host checked", "store checked", "prepared"]
STOPS = ["agent SIGTERM", "controllers SIGTERM", "server SIGTERM"]
READY = b'{"ready": true}\n'


class Exit(BaseException):
    pass


@pytest.fixture(autouse=True)
def system(machine, monkeypatch):
    """What `lifecycle` sees of the module `os`. A forked supervisor reports `report`."""

    def pipe2(flags):
        made.pipe = os.pipe2(flags)
        return made.pipe

    def fork():
        machine.events.append("fork")
        os.write(made.pipe[1], made.report)
        made.on_fork()
        return 1

    def await_ready(_config, _say, _supervisor, announced):
        machine.events.append("awaited")
        assert announced()

    names = {name: machine.record(name) for name in ("setsid", "umask", "execv")}
    made = Overlay(os, geteuid=lambda: 0, pipe2=pipe2, fork=fork, _exit=failing(Exit()), environ={}, **names)
    made.report, made.on_fork = READY, lambda: None
    patch = monkeypatch.setattr
    patch(lifecycle, "os", made)
    patch(lifecycle, "shutil", Overlay(shutil, which=lambda name: name))
    patch(lifecycle, "run_in_child", lambda work, _failed: work())
    for name in ("relaunch", "replace_descriptors", "save_proxies"):
        patch(lifecycle, name, machine.record(name))
    checks = (
        "knarr.cluster.settings.store_settings.check_etcd",
        "knarr.cluster.pki.key_file.check_key_file",
        "knarr.checks.require_checks_pass",
        "knarr.cluster.store_guard.check",
        "knarr.cluster.pki.prepare.prepare",
    )
    for name, event in zip(checks, CHECKS, strict=True):
        patch(name, machine.record(event))
    record_store_check = machine.record(CHECKS[3])
    patch(checks[3], lambda _config: record_store_check() or [])  # No other master responds.
    patch("knarr.status.readiness.await_ready", await_ready)
    patch("knarr.status.pool_change.report", machine.record("pool compared"))
    patch("knarr.cluster.welcome.next_steps", lambda _config: ["next steps"])
    patch(lifecycle, "Supervisor", lambda _config, on_ready: SimpleNamespace(run=lambda fork: on_ready()))
    return made


@pytest.fixture
def config(tmp_path, machine, system):
    made = new_master(tmp_path / "data", runtime="cri")
    system.on_fork = lambda: machine.run_cluster(made)
    return made


def claim_namespace(machine, config, namespace):
    machine.namespace = namespace
    with node_netns.hold_claim(config):
        machine.namespace = 1


def test_a_start_in_the_foreground_says_how_to_go_on(machine, config, tmp_path, said):
    lifecycle.up(config, said)
    assert machine.events == CHECKS and [line.split()[0] for line in said] == ["serving", "kubeconfig", "next"]
    lifecycle.up(new_node(tmp_path / "node"), said)
    lifecycle.up(new_node(tmp_path / "node", disable=("pod-network",)), said)
    assert said[3:] == ["node n is Ready", "node n is registered"]


@pytest.mark.parametrize(("error", "key"), [(None, "ready"), (PermissionError(13, "denied"), "refused")])
def test_a_detached_supervisor_reports_through_its_pipe(machine, config, said, monkeypatch, error, key):
    reader, writer = os.pipe2(os.O_NONBLOCK)
    monkeypatch.setenv(notify.FD_VARIABLE, str(writer))
    if error:
        monkeypatch.setattr(lifecycle, "Supervisor", failing(error))
        with refused("denied", "mode and owner"):
            lifecycle.up(config, said)
    else:
        lifecycle.up(config, said)
    assert json.loads(os.read(reader, 999))[key] and os.read(reader, 1) == b""
    os.close(reader)
    assert not machine.events and not said and not config.paths.unit_failure.exists()


def test_a_unit_takes_over_without_stopping_the_roles(machine, config, said):
    machine.run_cluster(config)
    with refused("already runs"):
        lifecycle.up(config, said)
    with refused("runs with another --max-pods"):
        lifecycle.up(dataclasses.replace(config, max_pods=5), said, take_over=True)
    assert not failures.saved_refusals(config)
    unrecorded = machine.add("agent")
    machine.add("agent").is_supervised = False
    lifecycle.up(config, said, take_over=True)
    assert [event for event in machine.events if "SIG" in event] == ["up SIGKILL", "agent SIGTERM"]
    assert not unrecorded.alive() and "next steps" not in said
    os.close(processes.try_lock(config))


@pytest.mark.parametrize("has_new_flags", [False, True])
def test_a_failed_check_is_saved_only_for_the_saved_settings(config, said, monkeypatch, has_new_flags):
    monkeypatch.setattr("knarr.cluster.store_guard.check", failing(Refusal("lost", "restore")))
    with refused("lost"):
        lifecycle.up(dataclasses.replace(config, max_pods=5) if has_new_flags else config, said, take_over=True)
    assert list(failures.saved_refusals(config)) == [failures.UP] * (not has_new_flags)
    assert json.loads(config.paths.unit_failure.read_text()) == ["lost", "restore"]


def test_a_failed_first_start_leaves_no_directory(config, said, monkeypatch):
    shutil.rmtree(config.data_dir)
    monkeypatch.setattr("knarr.cluster.store_guard.check", failing(Refusal("lost")))
    with refused("lost"):
        lifecycle.up(config, said, take_over=True)
    assert not config.paths.data_dir.exists()


def test_a_detached_start_forks_once(machine, config, said):
    for _ in range(2):
        lifecycle.up_detached(config, said)
    assert machine.events == [*CHECKS, "fork", "awaited", "awaited"] and not said


@pytest.mark.parametrize(
    ("report", "message"),
    [
        (b'{"refused": "no disk"}\n', "no disk"),
        (b"", "supervisor ended"),
        (b'{"rea', "supervisor ended"),
        (READY, "ended"),
    ],
)
def test_a_detached_start_fails_with_the_supervisors_reason(machine, system, config, said, report, message):
    system.report = report
    if report == READY:
        system.on_fork = lambda: None
    with refused(message):
        lifecycle.up_detached(config, said)


def test_an_interrupted_start_goes_on_in_the_background(config, said, monkeypatch):
    monkeypatch.setattr("knarr.status.readiness.await_ready", failing(KeyboardInterrupt()))
    with refused("continues to start in the background"):
        lifecycle.up_detached(config, said)


@pytest.mark.parametrize("reuse_modules", [False, True])
def test_the_forked_supervisor_leaves_the_terminal_and_never_returns(machine, system, config, reuse_modules):
    system.open = lambda *_: 99
    with pytest.raises(Exit):
        lifecycle.supervise_detached(config, 7, reuse_modules)
    assert machine.events == ["setsid", "umask", "replace_descriptors", *["relaunch"] * reuse_modules, "execv"]
    assert system.environ == {notify.FD_VARIABLE: "7"} and config.paths.logs.is_dir()


def test_a_supervisor_that_dies_while_it_is_awaited_is_replaced(machine, config, said, monkeypatch):
    machine.run_cluster(config)
    (dying,) = machine.running("up")
    monkeypatch.setattr("knarr.status.readiness.await_ready", lambda *rest: dying.exit(1) or rest[-1]())
    lifecycle.up_detached(config, said)
    assert "fork" in machine.events


def test_a_running_master_takes_only_a_new_disable(machine, config, said):
    machine.run_cluster(config)
    with refused("runs with another --port", "knarr down"):
        lifecycle.up_detached(dataclasses.replace(config, port=7443), said)
    changed = dataclasses.replace(config, disable=("metrics",), last_given=("disable",))
    lifecycle.up_detached(synced.mark_changed(changed, ["disable"]), said)
    assert "disable" in synced.read_copy(config.paths) and load(config.data_dir).last_given == ("disable",)


@pytest.mark.parametrize("start", [lifecycle.up, lifecycle.up_detached])
def test_a_changed_pool_is_compared_with_the_services(machine, system, config, said, monkeypatch, start):
    system.on_fork = lambda: machine.run_cluster(config)
    pooled = dataclasses.replace(config, load_balancer_pool=("192.0.2.64/28",))
    pooled.save()
    monkeypatch.setattr("knarr.status.pool_change.report", failing(Refusal("unreadable")))
    lifecycle.up(pooled, said)
    assert "Services may lose" not in said.text
    start(config, said)
    assert "Services may lose their address" in said.text


def test_a_unit_is_enabled_and_started(machine, config, said):
    def restart():
        machine.run_cluster(config)
        machine.unit["MainPID"] = machine.running("up")[0].pid

    machine.install_unit(config)
    machine.on_restart = restart
    lifecycle.up_detached(config, said)
    assert machine.events == [*CHECKS, "save_proxies", "systemctl enable", "systemctl restart", "awaited"]
    assert said == ["knarr.service enabled", "starting knarr.service"]
    machine.unit["UnitFileState"] = "disabled"
    for _ in range(2):
        lifecycle.up_detached(config, said)
    assert said[2:] == ["knarr.service enabled"] and machine.events.count("systemctl restart") == 1


@pytest.mark.parametrize("was_enabled", [False, True])
@pytest.mark.parametrize("message", ["no disk", "supervisor ended", "restart knarr.service` failed: it went wrong"])
def test_a_unit_that_fails_is_not_left_to_retry(machine, config, said, message, was_enabled):
    machine.install_unit(config)
    machine.unit["UnitFileState"] = before = "enabled" if was_enabled else "disabled"
    write_files(config.paths.run, {"failure.json": b'["earlier", ""]'})
    if message == "no disk":
        machine.on_restart = lambda: config.paths.unit_failure.write_text('["no disk", "journalctl"]')
    elif "restart" in message:
        machine.unit["fails"] = "restart"
    with refused(message, "journalctl"):
        lifecycle.up_detached(config, said)
    assert "systemctl stop" in machine.events and machine.unit["UnitFileState"] == before


def test_a_slow_unit_keeps_running(machine, config, said, monkeypatch):
    machine.install_unit(config)
    machine.unit["MainPID"] = machine.add("slow").pid
    monkeypatch.setattr("knarr.status.readiness.await_ready", failing(Refusal("too slow")))
    with refused("too slow"):
        lifecycle.up_detached(config, said)
    assert "systemctl stop" not in machine.events


@pytest.mark.parametrize(("runtime", "namespace", "warns"), [("cri", 1, True), ("hollow", 1, False), ("cri", 2, False)])
def test_a_real_cluster_without_a_unit_is_told_so(machine, config, said, runtime, namespace, warns):
    machine.install_unit(config if namespace == 2 else SimpleNamespace(data_dir="/other"))
    machine.namespace = namespace
    lifecycle.up_detached(dataclasses.replace(config, runtime=runtime), said)
    assert "fork" in machine.events and ("will not start at boot" in said.text) == warns


@pytest.mark.parametrize("change", [{"node_name": "b"}, {"runtime": "hollow"}, {"cri": "unix:///x"}])
def test_a_change_that_would_abandon_pods_needs_down(machine, config, said, change):
    changed = dataclasses.replace(config, **change)
    lifecycle.run_preflight(changed, said)
    claim_namespace(machine, config, 1)
    lifecycle.run_preflight(dataclasses.replace(config, max_pods=5), said)
    with refused("cannot change while pods of node a may be running"):
        lifecycle.run_preflight(changed, said)


def test_a_node_starts_only_in_its_own_network_namespace(machine, config, tmp_path, said):
    claim_namespace(machine, config, 2)
    with refused("is in another network namespace, /run/netns/2", "nsenter --net=/run/netns/2"):
        lifecycle.run_preflight(config, said)
    other = new_master(tmp_path / "other", runtime="cri")
    claim_namespace(machine, other, 1)
    machine.marks[2] = machine.marks[1]  # The kernel has reused the number.
    with refused("another node is here"):
        lifecycle.run_preflight(config, said)
    with refused("another node is here"):
        claim_namespace(machine, config, 1)
    lifecycle.run_preflight(new_master(tmp_path / "hollow"), said)


def test_a_lock_of_an_unknown_process_is_respected(config, said):
    lock = processes.try_lock(config)
    with refused("already runs", "run `knarr down` first"):
        lifecycle.run_preflight(config, said)
    with refused("whose process was not found"):
        lifecycle.down(config, said)
    os.close(lock)


def test_down_stops_the_unit_then_the_roles_then_the_pods_in_their_namespace(machine, config, said):
    machine.install_unit(config)
    machine.unit["UnitFileState"] = "enabled"
    machine.run_cluster(config)
    claim_namespace(machine, config, 2)
    config.paths.logs.mkdir()
    lifecycle.down(config, said)
    teardown = ["pods removed in 2", "network removed in 2"]
    assert machine.events == ["systemctl disable", "systemctl stop", "up SIGTERM", *STOPS, *teardown]
    assert said == ["knarr.service disabled", "servers ended", "pods, their network and mounts are removed"]
    assert list(config.paths.run.iterdir()) == [config.paths.lock]
    assert "stopping this host on request" in config.paths.log("supervisor").read_text()
    os.close(processes.try_lock(config))


@pytest.mark.parametrize(("runtime", "has_run"), [("cri", False), ("hollow", True), ("hollow", False)])
def test_down_never_cleans_the_namespace_of_another_node(machine, config, said, runtime, has_run):
    if has_run:
        claim_namespace(machine, config, 2)
        machine.marks.clear()
    lifecycle.down(dataclasses.replace(config, runtime=runtime), said)
    assert machine.events == (["pods removed in 0", "network removed in 0"] if has_run or runtime == "cri" else [])
    assert ("namespace was not found" in said.text) == has_run and "servers ended" not in said


def test_down_can_be_repeated_after_pods_did_not_stop(machine, config, said, monkeypatch):
    claim_namespace(machine, config, 1)
    monkeypatch.setattr("knarr.agent.remove_node", failing(AgentError("busy", "wait")))
    with refused("busy", "wait"):
        lifecycle.down(config, said)
    assert node_netns.recorded_inode(config) == 1


@pytest.mark.parametrize("left", [None, "store", "pki"])
def test_the_remains_of_a_deleted_data_directory_are_removed(machine, config, said, left):
    assert not lifecycle.remove_orphaned_cluster(config.data_dir, said)
    machine.install_unit(config)
    machine.unit["UnitFileState"] = "enabled"
    machine.run_cluster(config)
    claim_namespace(machine, config, 1)
    assert not lifecycle.remove_orphaned_cluster(config.data_dir, said)
    shutil.rmtree(config.data_dir)
    assert not lifecycle.remove_orphaned_cluster(config.data_dir + "2", said) and not machine.events
    write_files(config.paths.logs, {"../group.json": b""} | ({f"../{left}": b""} if left else {}))
    assert lifecycle.remove_orphaned_cluster(config.data_dir, said)
    teardown = ["lost pods removed in 1", "network removed in 1"]
    assert machine.events == ["systemctl disable", "systemctl stop", "up SIGTERM", *STOPS, *teardown]
    assert config.paths.group.exists() == config.paths.data_dir.exists() == bool(left) and "what was left" in said[-1]


def test_only_the_main_process_of_a_service_has_a_unit(machine, config):
    process = machine.add("up")
    process.cgroup = "/system.slice/mine.service"
    assert systemd.unit_of(process) is None
    machine.install_unit(config)
    assert systemd.unit_of(process) is None and systemd.unit_of(None) is None
    machine.unit["MainPID"] = process.pid
    assert systemd.unit_of(process) == systemd.Unit("mine.service")
    process.cgroup = "/session.scope"
    assert systemd.unit_of(process) is None
    systemd.os.geteuid = lambda: 1000
    assert not systemd.is_available()


def test_an_orphaned_network_is_removed_with_its_leftovers(machine):
    node_netns.remove_orphaned_network()
    assert machine.events == ["leftovers removed", "network removed in 1"]


@pytest.mark.parametrize("is_ready", [True, False])
def test_only_an_old_master_that_serves_prevents_a_start(machine, config, monkeypatch, is_ready):
    (config.paths.pki / "ca.crt").touch()
    monkeypatch.setattr("knarr.cluster.store_guard.check", lambda _config: [Peer("192.0.2.2:6443", is_ready, None, 2)])
    monkeypatch.setattr(old_masters, "send", lambda *_: {"gitVersion": "v1.30.0+knarr0.5.0"})
    with pytest.raises(Refusal, match=r"older than 0\.6") if is_ready else nullcontext():
        lifecycle.prepare_start(config)
    assert (CHECKS[-1] in machine.events) != is_ready
