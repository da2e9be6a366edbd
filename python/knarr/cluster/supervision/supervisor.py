"""`knarr up`: starts the roles, restarts those that end, and stops all on SIGTERM. One thread, which sleeps in
poll(2).

                 start                     ready line
     (stopped) ---------> (starting) -------------------> (running)
         ^                    | ended: again after back-off   | ended: again after back-off
         |                    | refused: everything stops     |
         +--------------------+-------------------------------+  SIGTERM, SIGINT

The roles survive the supervisor. If it is killed, the next `knarr up` finds them by the pid and start time in
run/state.json, and watches them through pidfds as if they were its own children.

When the host's address or clock changes (host_watch.py), all roles restart, and certificates are renewed.

At the first start, the roles are forked without exec, so that they share the supervisor's loaded modules. Every restart
executes the installed program instead. An upgrade may have replaced that program since the supervisor started.

Pods survive the roles. The exception is a shutdown of the machine, when the agent is first told to stop its pods.
"""

import json
import logging
import os
import select
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import cast

from knarr.cluster.child import run_in_child
from knarr.cluster.config import Config, write_private
from knarr.cluster.pki.prepare import may_need_renewal
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures, handover, host_watch, log_level, notify, stop_notice, systemd
from knarr.cluster.supervision.failures import last_log_line
from knarr.cluster.supervision.processes import (
    STOP_SECONDS_MAX,
    already_running_error,
    containerd_and_shims,
    containerd_dir,
    knarr_command,
    read_state,
    try_lock,
)
from knarr.kits import log_format
from knarr.kits.build_stamp import BUILD
from knarr.kits.deadline import Deadline
from knarr.kits.system.log_files import rotate_if_large
from knarr.kits.system.memory import release_memory
from knarr.kits.system.presence import exists
from knarr.kits.system.process import Process
from knarr.kits.system.relaunch import ForkedChild, fork_command, is_single_threaded
from knarr.kits.ticks import until_tick
lazy from knarr.cluster.api import majority
lazy from knarr.cluster.documents import RoleEntry, StartReport, SupervisorState
lazy from knarr.cluster.supervision import notifier_timer
lazy from knarr.cluster.supervision.notifier_timer import NotifierTimer

STALL_SECONDS_MAX = 60.0  # how long a starting role may make no progress
SHUTDOWN_SIGNAL = signal.SIGUSR1  # the agent stops its pods, then exits
SHUTDOWN_SECONDS_MAX = 600.0  # TimeoutStopSec in knarr.service covers this, the hand-over and STOP_SECONDS_MAX
BACKOFF_SECONDS_MIN, BACKOFF_SECONDS_MAX = 0.2, 15.0
START_TRIES_MAX = 3  # How often a role's first start is tried. More tries would only keep the caller waiting.
STEADY_SECONDS = 30.0  # a role that ran this long is restarted immediately
RENEWAL_SECONDS = 12 * 3600.0  # how often certificates are checked; renewal is due months before they expire
RENEWAL_RETRY_SECONDS = 60.0
RENEWAL_SECONDS_MAX = 600.0  # a check that takes longer is stuck
log = logging.getLogger("knarr.supervisor")


@dataclass(slots=True)
class Role:
    name: str
    process: Process | None = None
    pidfd: int | None = None
    notify: int | None = None  # The read end of the role's pipe, while it starts.
    hold: int | None = None  # The write end of the role's standard input, while it waits for the server.
    child: subprocess.Popen[bytes] | ForkedChild | None = None
    ready: bool = False
    refused: bool = False
    deadline: Deadline | None = None  # The deadline of the role's start.
    started_at: float = 0.0
    restart_at: float = 0.0
    backoff: float = BACKOFF_SECONDS_MIN
    restarts: int = 0
    version: str = ""
    received: bytes = field(default=b"", repr=False)

    def entry(self, process: Process) -> RoleEntry:
        identity = cast("RoleEntry", process.to_json())
        return {**identity, "ready": self.ready, "restarts": self.restarts, "version": self.version}


class Supervisor:
    """Runs the roles of one data directory. on_ready is called once, when all of them serve.

    If a role refuses to start before that, everything stops, because the user is waiting for the result. After
    on_ready, a role that refuses is retried like a role that ended, so that the other roles are not affected.
    """

    def __init__(self, config: Config, on_ready: Callable[[], None] = lambda: None) -> None:
        self.config = config
        self.roles = {name: Role(name) for name in config.processes}
        self.stopping = False
        self.holding = False
        self.on_ready = on_ready
        self.announced = False
        self.lock: int | None = None
        self.signal_pipe: tuple[int, int] | None = None
        self.renewal: subprocess.Popen[bytes] | None = None
        self.renewal_at = time.monotonic() + RENEWAL_SECONDS  # The next check's time, or the running check's deadline.
        self.renewal_failures = 0
        self.renews_when_ready = not config.master and may_need_renewal(config)  # A master renews before it starts.
        self.clock_watch = host_watch.ClockWatch()
        self.address_watch = host_watch.AddressWatch()
        self.notifier: NotifierTimer | None = None

    def run(self, fork: bool = False) -> None:
        """Start everything and run until SIGTERM or SIGINT. Raises Refusal if a role cannot start."""
        self.take_lock()
        self.config.paths.log_level.unlink(missing_ok=True)
        log_format.set_python_level(self.config.log_level)
        self.watch_signals()
        failures.forget_refusal(self.config, failures.UP)
        try:
            unit = systemd.unit_of(Process.of(os.getpid()))
            self.adopt(own_cgroup_only=unit is not None)
            if unit is not None and self.config.real:
                self.protect_containers(unit)
            if self.config.notifies:
                self.notifier = notifier_timer.NotifierTimer(self.config.data_dir)
            self.start_in_order(fork)
            while not self.stopping:
                self.poll_once()
            stop_notice.announce(self.config)
            if unit is not None and self.config.master and exists(self.config.paths.masters):
                self.warn_of_lost_majority()
        finally:
            self.stop()

    def warn_of_lost_majority(self) -> None:
        """Log a warning if stopping this master leaves the cluster without a majority.

        `knarr down` shows the same warning. It goes to the journal here, because systemd cannot ask the user.
        """

        def check() -> None:
            if warning := majority.stop_warning(self.config):
                log.warning("stopping takes away the majority", extra={"reason": warning})

        with suppress(Refusal, OSError):  # Nothing may keep the host from stopping.
            run_in_child(check, "the other masters could not be checked")

    def take_lock(self) -> None:
        """Lock the data directory, so that only one supervisor uses it."""
        self.lock = try_lock(self.config)
        if self.lock is None:
            raise already_running_error(self.config)
        self.config.paths.logs.mkdir(mode=0o700, parents=True, exist_ok=True)

    def watch_signals(self) -> None:
        reader, writer = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        self.signal_pipe = (reader, writer)
        signal.set_wakeup_fd(writer)

        def stop(_number: int, _frame: object) -> None:
            self.stopping = True

        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, stop)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)

    def adopt(self, own_cgroup_only: bool = False) -> None:
        """Adopt the roles that survived an earlier supervisor; stop those that were started with other settings.

        own_cgroup_only: also stop the roles outside this systemd unit, because they lack the unit's limits and would
        end with their login session.
        """
        state = read_state(self.config)
        same = state.get("config") == repr(self.config)
        # If the last supervisor was stopping, restart the server: it may have begun an irreversible hand-over.
        was_stopping = state.get("stopping", False)
        for name, role in reversed(self.roles.items()):
            entry = state.get("roles", {}).get(name, {})
            process = Process.from_json(entry)
            if process is None:
                continue
            outside = own_cgroup_only and systemd.cgroup_of(process.pid) != systemd.cgroup_of(os.getpid())
            # restart a role that was still starting, because nobody reads its pipe any more
            if outside or not same or not entry.get("ready") or (name == "server" and was_stopping):
                process.end(STOP_SECONDS_MAX[name])
                continue
            role.pidfd = process.open()
            if role.pidfd is None:
                continue
            role.process, role.ready = process, True
            role.version = entry.get("version", "")
            failures.forget_refusal(self.config, name)
            role.restarts = int(entry.get("restarts", 0))
            role.started_at = time.monotonic()
        # Save the state even if all roles were adopted, so that `knarr status` and `knarr down` find this supervisor.
        self.save_state()

    def protect_containers(self, unit: systemd.Unit) -> None:
        """Keep systemd from ending containers, or their shims, before the agent has stopped the pods at shutdown."""
        try:
            unit.stop_before_containers()
            systemd.move_to_own_cgroup(containerd_and_shims(self.config))
        except (OSError, Refusal) as cause:
            log.warning("pods may not get their grace period at shutdown", extra={"error": str(cause)})

    def start_in_order(self, fork: bool = False) -> None:
        """Start all roles. The other roles are held until the server is ready. fork: fork the roles without exec."""
        server = self.roles.get("server")
        self.holding = server is not None and not server.ready
        release_memory()
        for role in self.roles.values():
            if role.process is None and not self.stopping:
                self.start(role, fork and is_single_threaded())
        while server is not None and not server.ready and not self.stopping:
            self.poll_once()
        self.announce()

    def release_held_roles(self) -> None:
        """Let the held roles continue once the server is ready, or once its restart has failed."""
        server = self.roles.get("server")
        if not self.holding or server is None or not (server.ready or (self.announced and server.process is None)):
            return
        self.holding = False
        for role in self.roles.values():
            if role.hold is not None:
                os.close(role.hold)
                role.hold = None
                self.begin_deadline(role)

    def restart_on_host_change(self) -> None:
        """Restart the roles if the clock has jumped or the address has changed. That renews their tokens, Leases and
        timers, and the server's start renews a master's certificates."""
        jump = self.clock_watch.jump_seconds()
        has_moved = self.adopt_new_address()
        if not jump and not has_moved:
            return
        if jump:
            log.warning("the clock has jumped, restarting the roles", extra={"seconds": round(jump)})
        self.stop_renewal()
        self.stop_roles()
        # Renew first, because the server would refuse a CA that is not valid at the new time.
        if jump and self.config.master:
            self.renewal_at = 0.0
            self.renew()
            with suppress(subprocess.TimeoutExpired):
                if self.renewal is not None:
                    self.renewal.wait(RENEWAL_RETRY_SECONDS)
        self.renews_when_ready = not self.config.master
        self.holding = self.config.master
        for role in self.roles.values():
            role.backoff = BACKOFF_SECONDS_MIN
            if not self.stopping:
                self.restart_role(role)

    def adopt_new_address(self) -> bool:
        """Move to the host's new address, if it has one. Returns whether the settings changed."""
        try:
            if (node_ip := self.address_watch.new_address(self.config, time.monotonic())) is None:
                return False
            self.stop_renewal()  # The renewal holds the directory's lock, and uses the old address.
            before, self.config = self.config, host_watch.save_new_address(self.config, node_ip)
        except (Refusal, OSError) as cause:
            log.warning("cannot move to a new address, and will try again", extra={"error": str(cause)})
            return False
        log.warning("the address has changed, restarting the roles", extra={"old": before.node_ip, "new": node_ip})
        return True

    def start(self, role: Role, fork: bool = False) -> None:
        log_path = self.config.paths.log(role.name)
        rotate_if_large(log_path)
        is_held = self.holding and role.name != "server"
        arguments = [role.name, "--data-dir", self.config.data_dir]
        with ExitStack() as always, ExitStack() as on_error:
            reader, writer = os.pipe2(os.O_CLOEXEC)
            always.callback(os.close, writer)
            on_error.callback(os.close, reader)
            stdin, hold = os.pipe2(os.O_CLOEXEC) if is_held else (os.open(os.devnull, os.O_RDONLY), None)
            always.callback(os.close, stdin)
            environment = {notify.FD_VARIABLE: str(writer)}
            if hold is not None:
                on_error.callback(os.close, hold)
                environment[notify.HELD_VARIABLE] = "1"
            output = always.enter_context(open(log_path, "ab", opener=open_private)).fileno()
            if fork:
                role.child = fork_command(knarr_command(), arguments, environment, stdin, output, writer)
            else:
                role.child = subprocess.Popen(
                    [*knarr_command(), *arguments],
                    stdin=stdin,
                    stdout=output,
                    stderr=output,
                    env=os.environ | environment,
                    pass_fds=(writer,),
                    start_new_session=True,
                )
            on_error.pop_all()
        role.hold = hold
        os.set_blocking(reader, False)
        role.process = Process.of(role.child.pid)
        role.pidfd = role.process.open() if role.process else None
        role.notify, role.received, role.ready, role.refused = reader, b"", False, False
        role.started_at = time.monotonic()
        if not is_held:
            self.begin_deadline(role)
        self.save_state()
        if role.pidfd is None:
            self.handle_exit(role)

    def begin_deadline(self, role: Role) -> None:
        role.deadline = Deadline(STALL_SECONDS_MAX, lambda: [role.process])

    def restart_role(self, role: Role) -> None:
        """Start a role that has ended; retry later if the machine lacks resources now."""
        role.restart_at = 0.0
        try:
            self.start(role)
        except OSError as cause:
            if not self.announced:
                raise
            log.error("a role cannot start", extra={"role": role.name, "error": str(cause)})
            role.restart_at = time.monotonic() + BACKOFF_SECONDS_MAX

    def poll_once(self) -> None:
        """Wait for the next event and handle it."""
        poll = select.poll()
        watched: dict[int, Role] = {}
        for role in self.roles.values():
            for descriptor in (role.pidfd, role.notify):
                if descriptor is not None:
                    watched[descriptor] = role
                    poll.register(descriptor, select.POLLIN)
        if self.signal_pipe:
            poll.register(self.signal_pipe[0], select.POLLIN)
        events = poll.poll(self.poll_timeout_ms())
        log_format.set_python_level(log_level.read(self.config))
        for descriptor, _ in events:
            if self.signal_pipe and descriptor == self.signal_pipe[0]:
                os.read(descriptor, 512)
                continue
            role = watched[descriptor]
            if descriptor == role.notify:
                self.read_report(role)
            elif descriptor == role.pidfd:
                self.handle_exit(role)
        if not self.stopping:
            self.release_held_roles()
            self.restart_on_host_change()
        now = time.monotonic()
        for role in self.roles.values():
            if role.process is None and role.restart_at and role.restart_at <= now and not self.stopping:
                self.restart_role(role)
            self.check_progress(role)
        for name in ("supervisor", *self.roles):
            rotate_if_large(self.config.paths.log(name))
        rotate_if_large(containerd_dir(self.config) / "containerd.log")
        self.renew()
        self.announce()
        if self.notifier is not None and not self.stopping:
            self.notifier.poll(has_started=self.announced)

    def check_progress(self, role: Role) -> None:
        """Report a role whose start has stalled. Raises Refusal only for the server's first start. Another role may
        just be waiting for the masters, which can come back at any time."""
        if role.ready or role.deadline is None or not role.deadline.expired():
            return
        log_file = self.config.paths.log(role.name)
        message = (
            f"{role.name} is not ready after {time.monotonic() - role.started_at:.0f} s: {last_log_line(log_file)}"
        )
        if role.name == "server" and not self.announced:
            self.record_failure(role, Refusal(message, f"see {log_file}"))
        log.warning("a role's start has stalled", extra={"role": role.name, "error": message})
        failures.forget_refusal(self.config, role.name)  # The earlier failure no longer applies.
        self.begin_deadline(role)

    def renew(self) -> None:
        """Renew due certificates periodically, in a child process, so that the supervisor loads no crypto library."""
        now = time.monotonic()
        if self.renewal is not None:
            if self.renewal.poll() is None and now < self.renewal_at:
                return
            self.renewal.kill()
            code, self.renewal = self.renewal.wait(), None
            self.renewal_at = now + (RENEWAL_RETRY_SECONDS if code else RENEWAL_SECONDS)
            if code:
                self.record_renewal_failure(f"exit status {code}")
        if now < self.renewal_at:
            return
        self.renewal_at = now + RENEWAL_SECONDS_MAX
        arguments = [*knarr_command(), "certs", "renew", "--due", "--data-dir", self.config.data_dir]
        try:
            self.renewal = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        except OSError as cause:
            self.record_renewal_failure(str(cause))

    def record_renewal_failure(self, error: str) -> None:
        """Log and count a failure. The agent exports the count as a metric."""
        log.warning("the check of the certificates failed, and will be repeated", extra={"error": error})
        self.renewal_failures += 1
        with suppress(OSError):  # the disk may be full
            write_private(self.config.paths.renewal_failures, b"%d" % self.renewal_failures)

    def announce(self) -> None:
        if not all(role.ready for role in self.roles.values()):
            return
        if self.renews_when_ready:
            self.renews_when_ready, self.renewal_at = False, time.monotonic()
        if not self.announced:
            self.announced = True
            self.save_state()
            self.on_ready()

    def poll_timeout_ms(self) -> float:
        times = [role.restart_at for role in self.roles.values() if role.restart_at]
        times.append(self.renewal_at)
        if self.renewal is not None or not all(role.ready for role in self.roles.values()):
            times.append(time.monotonic() + 1.0)
        return max(0.0, min([until_tick(host_watch.POLL_SECONDS), *(at - time.monotonic() for at in times)])) * 1000

    def read_report(self, role: Role) -> None:
        """Read the report of a starting role."""
        if role.notify is None:
            return
        try:
            received = os.read(role.notify, 65536)
        except BlockingIOError:
            return
        role.received += received
        if received and b"\n" not in role.received:
            return
        os.close(role.notify)
        role.notify = None
        try:
            message: StartReport = json.loads(role.received or b"{}")
        except ValueError:
            message = {}
        if message.get("refused"):
            role.refused = True
            self.record_failure(role, Refusal(message["refused"], message.get("hint", "")))
            log.error("a role cannot start", extra={"role": role.name, "error": message["refused"]})
            return
        role.ready = bool(message.get("ready"))
        role.version = message.get("version", "")
        if role.ready:
            failures.forget_refusal(self.config, role.name)
        self.save_state()

    def record_failure(self, role: Role, refusal: Refusal) -> None:
        """Save why a role cannot start, for `knarr status`. Raises the refusal if the user waits for the first
        start."""
        if not self.announced:
            failures.forget_refusal(self.config)
        failures.save_refusal(self.config, role.name, refusal)
        if not self.announced:
            raise refusal

    def handle_exit(self, role: Role) -> None:
        """Schedule the restart of a role that has exited, with exponential back-off."""
        self.read_report(role)
        has_crashed = not role.ready and not role.refused
        status = self.reap(role)
        if self.stopping:
            return
        log_file = self.config.paths.log(role.name)
        if not self.announced and role.restarts + 1 >= START_TRIES_MAX:
            message = f"{role.name} ended {START_TRIES_MAX} times before it was ready: {last_log_line(log_file)}"
            self.record_failure(role, Refusal(message, f"see {log_file}"))
        elif self.announced and has_crashed:
            self.record_failure(
                role, Refusal(f"it ended before it was ready: {last_log_line(log_file)}", f"see {log_file}")
            )
        ran = time.monotonic() - role.started_at
        role.backoff = BACKOFF_SECONDS_MIN if ran >= STEADY_SECONDS else min(role.backoff * 2, BACKOFF_SECONDS_MAX)
        role.restart_at = time.monotonic() + (0.0 if ran >= STEADY_SECONDS else role.backoff)
        role.restarts += 1
        cause = {} if status is None else {"signal" if status < 0 else "status": abs(status)}
        log.warning("a role ended, restarting it", extra={"role": role.name, **cause, "log": log_file})

    def reap(self, role: Role) -> int | None:
        """Forget a role's process. Returns its exit status, which is unknown for an adopted role."""
        for descriptor in (role.pidfd, role.notify, role.hold):
            if descriptor is not None:
                os.close(descriptor)
        status = None if role.child is None else role.child.wait()
        role.process = role.pidfd = role.notify = role.hold = role.child = role.deadline = None
        role.ready = False
        return status

    def stop(self) -> None:
        """Stop everything but the pods."""
        self.stopping = True
        self.stop_renewal()
        self.stop_notifier()
        self.stop_pods_at_shutdown()
        if (server := self.roles.get("server")) and server.process is not None and server.ready:
            with suppress(OSError):
                self.save_state()
            handover.request_handover(server.process, self.config.paths.handover)
        self.stop_roles()
        self.config.paths.renewal_failures.unlink(missing_ok=True)
        self.config.paths.handover.unlink(missing_ok=True)
        self.config.paths.state.unlink(missing_ok=True)
        if self.lock is not None:
            os.close(self.lock)
            self.lock = None

    def stop_roles(self) -> None:
        """Stop all roles. The server is last, because the others send it requests while they stop."""
        self.stop_notifier()
        for name, role in reversed(self.roles.items()):
            if role.process is not None:
                role.process.end(STOP_SECONDS_MAX[name])
                if self.reap(role) == -signal.SIGKILL:
                    log.warning("a role did not stop in time, and was killed", extra={"role": name})

    def stop_renewal(self) -> None:
        if self.renewal is not None:
            self.renewal.kill()
            self.renewal.wait()
            self.renewal = None

    def stop_notifier(self) -> None:
        """End any running notifier check, because it would report the stopping roles as a fault."""
        if self.notifier is not None:
            self.notifier.interrupt()

    def stop_pods_at_shutdown(self) -> None:
        """If the machine shuts down, let the agent stop its pods while the server still runs."""
        agent = self.roles["agent"].process
        try:
            if agent is None or not systemd.is_shutting_down():
                return
        except Refusal as refusal:
            log.warning("leaving the pods running", extra={"error": refusal.message})
            return
        log.info("the machine is shutting down, stopping the pods")
        agent.signal(SHUTDOWN_SIGNAL)
        if not agent.wait(SHUTDOWN_SECONDS_MAX):
            log.warning(
                "pods still run at the deadline", extra={"agent": last_log_line(self.config.paths.log("agent"))}
            )

    def save_state(self) -> None:
        me = Process.of(os.getpid())
        state: SupervisorState = {
            "supervisor": me.to_json() if me else None,
            "version": str(BUILD),
            "announced": self.announced,
            "stopping": self.stopping,
            "config": repr(self.config),
            "server": self.config.server_url,
            "roles": {name: role.entry(role.process) for name, role in self.roles.items() if role.process is not None},
        }
        try:
            write_private(self.config.paths.state, json.dumps(state).encode())
        except OSError as cause:
            if not self.announced:
                raise
            # Keep running: processes that are missing from the file can be found by their command line.
            log.warning("state.json cannot be written", extra={"error": str(cause)})


def log_command(config: Config, message: str, **fields: object) -> None:
    """Append a command's action to the supervisor's log, unless the host has no logs yet or the write fails."""
    record = log.makeRecord(log.name, logging.INFO, "", 0, message, (), None, extra=fields)
    with suppress(OSError), open(config.paths.log("supervisor"), "a", opener=open_private) as file:
        file.write(log_format.line_formatter().format(record) + "\n")


def open_private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
