"""Goal: the supervisor handles stalls, take-overs, shutdowns and failed renewals, and `status` names what fails.
Method: a shell script in place of the roles, which records its signals."""

import os
import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.agent import SHUTDOWN_SIGNAL
from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.cluster.pki import host_certificates
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures, supervisor, systemd
from knarr.cluster.supervision.supervisor import Supervisor
from knarr.cluster.waiting import wait_until
from knarr.kits.deadline import Deadline
from knarr.status import ingress_status

from tests.support.status import status_error

ROLE = """trap 'echo $0 TERM >>$2/signals; exit' TERM; trap 'echo $0 USR1 >>$2/signals; exit' USR1
echo '{"ready": true}' >/dev/fd/$KNARR_NOTIFY_FD; while :; do sleep 0.02; done"""


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Supervisor]:
    monkeypatch.setattr(supervisor, "knarr_command", lambda: ["sh", "-c", ROLE])
    # These roles serve no API, and the default port may belong to a real cluster.
    monkeypatch.setattr(admin_client, "send", Mock(side_effect=ConnectionRefusedError))
    monkeypatch.setattr(ingress_status, "status", lambda _: {})
    made = Supervisor(Config(str(tmp_path), "n", "127.0.0.1", runtime="hollow"))
    made.take_lock()
    made.start_in_order()
    while not made.announced:
        made.poll_once()
    yield made
    made.stop()


@pytest.mark.parametrize(("shutdown", "signal"), [(False, "TERM"), (True, "USR1")])
def test_the_agent_stops_its_pods_only_at_shutdown_and_before_the_server_ends(
    running: Supervisor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shutdown: bool, signal: str
) -> None:
    monkeypatch.setattr(systemd, "is_shutting_down", lambda: shutdown)
    running.stop()
    assert (tmp_path / "signals").read_text() == f"agent {signal}\ncontrollers TERM\nserver TERM\n"
    assert supervisor.SHUTDOWN_SIGNAL == SHUTDOWN_SIGNAL


def test_the_other_roles_start_with_the_server_but_continue_only_when_it_serves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = """if [ $0 = server ]; then until [ -e $2/agent.up -a -e $2/controllers.up ]; do sleep 0.02; done; fi
    touch $2/$0.up; [ -z "$KNARR_HELD" ] || read line; echo $0 >>$2/order"""
    monkeypatch.setattr(supervisor, "knarr_command", lambda: ["sh", "-c", f"{script}\n{ROLE}"])
    made = Supervisor(Config(str(tmp_path), "n", "127.0.0.1", runtime="hollow"))
    made.take_lock()
    made.start_in_order()
    while not made.announced:
        made.poll_once()
    made.stop()
    first, *others = (tmp_path / "order").read_text().split()
    assert (first, sorted(others)) == ("server", ["agent", "controllers"])


def test_a_unit_adopts_only_the_roles_in_its_cgroup(
    running: Supervisor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = running.roles["server"].process
    assert server is not None
    monkeypatch.setattr(systemd, "cgroup_of", lambda pid: "/unit" if pid in (os.getpid(), server.pid) else "/session")
    successor = Supervisor(running.config)
    successor.adopt(own_cgroup_only=True)
    assert [role.process for role in successor.roles.values()] == [server, None, None]
    assert (tmp_path / "signals").read_text() == "agent TERM\ncontrollers TERM\n"
    successor.stop()


def test_a_server_that_was_told_to_hand_over_is_not_adopted(running, monkeypatch):
    monkeypatch.setattr(supervisor.handover, "request_handover", Mock(side_effect=SystemExit))
    with pytest.raises(SystemExit):
        running.stop()
    monkeypatch.setattr(supervisor.handover, "request_handover", Mock())
    successor = Supervisor(running.config)
    successor.adopt()
    assert [name for name, role in successor.roles.items() if role.process] == ["controllers", "agent"]
    successor.stop()


def test_a_stalled_server_is_reported_with_its_last_log_line(running: Supervisor) -> None:
    running.config.paths.log("server").write_text("starting\nwaiting for a leader\n")
    server = running.roles["server"]
    running.announced, server.ready, server.deadline = False, False, Deadline(0)
    with pytest.raises(Refusal, match=r"server is not ready after \d+ s: waiting for a leader"):
        running.check_progress(server)


@pytest.mark.parametrize(("program", "retried"), [("true", False), ("false", True)])
def test_a_failed_certificate_check_is_repeated_soon(
    running: Supervisor, monkeypatch: pytest.MonkeyPatch, program: str, retried: bool
) -> None:
    monkeypatch.setattr(supervisor, "knarr_command", lambda: [program])
    running.renewal_at = 0
    running.renew()
    assert running.renewal is not None
    running.renewal.wait()
    running.renew()
    assert (running.renewal_at <= time.monotonic() + supervisor.RENEWAL_RETRY_SECONDS) == retried
    count = running.config.paths.renewal_failures
    assert (count.read_text() if count.exists() else "0") == str(int(retried))


def test_a_refusal_at_a_restart_is_saved_until_the_role_starts(
    running: Supervisor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse = """if [ -e $2/broken ]; then
    echo '{"refused": "it was removed", "hint": "join"}' >/dev/fd/$KNARR_NOTIFY_FD; exit 1; fi"""
    monkeypatch.setattr(supervisor, "knarr_command", lambda: ["sh", "-c", f"{refuse}\n{ROLE}"])
    host_certificates.ensure(running.config)
    (tmp_path / "broken").touch()
    server = running.roles["server"]
    server.process.end(10)
    while server.restarts < 2:
        running.poll_once()
    problem = status_error(running.config)
    assert (problem.message, problem.hint) == ("server cannot start: it was removed", "join")
    (tmp_path / "broken").unlink()
    while not server.ready:
        running.poll_once()
    assert failures.saved_refusals(running.config) == {}


@pytest.mark.parametrize(
    "trace",
    [
        "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n",
        "stack backtrace:\n   0: rust_begin_unwind\n             at ./src/x.rs:1:2\n"
        "note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.\n",
        "skipping backtrace printing to avoid potential recursion\n",
    ],
)
def test_a_crash_is_reported_without_its_backtrace(tmp_path: Path, trace: str) -> None:
    (tmp_path / "log").write_text(f"starting\nthe cause\n{trace}")
    assert failures.last_log_line(tmp_path / "log") == "the cause"


def test_a_wait_that_gives_up_names_its_cause() -> None:
    with pytest.raises(Refusal, match=r"gave up after \d+ s waiting for the node: no network"):
        wait_until("the node", lambda: "no network", Deadline(0), "see the log")


def test_the_signal_that_ended_a_role_is_logged(running: Supervisor, caplog: pytest.LogCaptureFixture) -> None:
    running.roles["agent"].child.kill()
    running.handle_exit(running.roles["agent"])
    assert [each.signal for each in caplog.records if "a role ended" in each.message] == [9]
