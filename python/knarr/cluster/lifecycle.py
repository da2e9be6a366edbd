"""`up` and `down` as functions, which the subcommands call.

`up --detach` waits until the cluster serves, so that the next command finds it. If the data directory has a systemd
unit, the unit runs the supervisor, which writes the reason for a failed start to a file. Otherwise `up --detach` forks
a supervisor, which leaves the terminal's session and reports through a pipe, like a role (notify.py).
"""

import json
import os
import shutil
import signal
from contextlib import ExitStack, suppress
from pathlib import Path

from knarr.cluster import data_disk
from knarr.cluster.child import run_in_child
from knarr.cluster.config import Config, load, saved_settings, write_private
from knarr.cluster.paths import Paths
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings import store_settings, synced
from knarr.cluster.supervision import failures, handover, notify, systemd
from knarr.cluster.supervision.processes import (
    ROLES,
    STOP_SECONDS_MAX,
    already_running_error,
    find_by_command_line,
    knarr_command,
    role_process,
    stop_unrecorded_roles,
    supervisor_of,
    try_lock,
)
from knarr.cluster.supervision.supervisor import Supervisor, log, log_command
from knarr.cluster.supervision.systemd_unit import save_proxies
from knarr.cluster.waiting import Say
from knarr.kits.build_stamp import BUILD
from knarr.kits.system.presence import exists, is_dir
from knarr.kits.system.process import KILL_SECONDS_MAX, Process
from knarr.kits.system.relaunch import is_single_threaded, relaunch, replace_descriptors
from knarr.kits.text.printing import echo
lazy from knarr import checks
lazy from knarr.agent import AgentError, end_lost_node, remove_node
lazy from knarr.cluster import store_guard
lazy from knarr.cluster.api import majority
lazy from knarr.cluster.api.old_masters import refuse_old_master
lazy from knarr.cluster.documents import StartReport
lazy from knarr.cluster.pki import key_file
lazy from knarr.cluster.pki.prepare import prepare
lazy from knarr.cluster.supervision import node_netns
lazy from knarr.cluster.welcome import next_steps
lazy from knarr.network.remove import remove_network
lazy from knarr.status import pool_change
lazy from knarr.status.readiness import await_ready  # loads HTTP and TLS

DOWN_SECONDS_MAX = 90.0 + handover.SECONDS_MAX


class SupervisorEnded(Refusal):
    """The supervisor ended before all roles served, without giving a reason."""

    def __init__(self, config: Config) -> None:
        super().__init__("the supervisor ended before everything had started", f"see {config.paths.log('supervisor')}")


def up(config: Config, say: Say, take_over: bool = False) -> None:
    """Run the cluster in the foreground until SIGTERM or SIGINT. take_over: replace a running supervisor, and keep the
    pods. Raises Refusal."""
    if take_over:
        kill_supervisor(config)
    former_pool = _replaced_pool(config)

    def report_serving() -> None:
        _report_lost_addresses(config, former_pool, say)
        if notify.is_supervised():  # If detached, standard error is the log file.
            log.info("all roles are ready", extra={"version": BUILD})
        elif config.master:
            say(f"serving on {config.server_url}")
            say(f"kubeconfig is {config.admin_kubeconfig}")
            if not take_over:  # Under systemd, nobody reads the next steps.
                say_next_steps(config, say)
        else:
            say(f"node {config.node_name} is {'registered' if 'pod-network' in config.disable else 'Ready'}")
        notify.report_ready()

    try:
        if not notify.is_supervised():  # If detached, the parent process has already done this.
            prepare_start(config)
        Supervisor(config, report_serving).run(fork=True)
    except (Refusal, OSError) as cause:
        refusal = cause if isinstance(cause, Refusal) else os_error_refusal(cause, config.data_dir)
        notify.report_refusal(refusal)
        if take_over and exists(config.paths.config):
            with suppress(OSError):  # If this write fails, systemd's journal still has the refusal.
                write_private(config.paths.unit_failure, json.dumps([refusal.message, refusal.hint]).encode())
        raise refusal from None


def say_next_steps(config: Config, say: Say) -> None:
    say("\n".join(next_steps(config)))


def kill_supervisor(config: Config) -> None:
    """End a running supervisor, and leave its roles to the next one. Raises Refusal."""
    if (running := supervisor_of(config)) is not None:
        update_running_settings(config)
        running.signal(signal.SIGKILL)  # on SIGTERM the supervisor would also stop the servers
        running.wait(KILL_SECONDS_MAX)


def up_detached(config: Config, say: Say, reuse_modules: bool = False) -> None:
    """Start the cluster in the background, and at every boot if it has a unit. Returns once it serves. Raises Refusal.
    Restarts nothing if it is already running with these settings.

    reuse_modules: run the supervisor in the forked process without an exec. Set it only if this process has loaded few
    modules that the supervisor does not need.
    """
    unit = systemd.installed_unit(config.data_dir) if systemd.can_start_here() else None
    while (running := supervisor_of(config)) is not None:
        update_running_settings(config)
        try:
            await_supervisor(config, say, running)
        except SupervisorEnded:
            continue
        # Check again, because a supervisor that was just killed may have looked alive.
        if running.alive():
            if unit is not None:
                enable_unit(config, say, unit)
            return
    former_pool = _replaced_pool(config)
    prepare_start(config)
    if unit is None and config.real and systemd.can_start_here():
        say("no systemd unit runs this cluster, so it will not start at boot; see `knarr unit --help`")
    try:
        if unit is None:
            fork_supervisor(config, say, reuse_modules and is_single_threaded())
        else:
            start_unit(config, say, unit)
    except KeyboardInterrupt:
        raise Refusal(
            "interrupted; the cluster continues to start in the background",
            "check `knarr status`, or stop it with `knarr down`",
        ) from None
    _report_lost_addresses(config, former_pool, say)


def _replaced_pool(config: Config) -> tuple[str, ...]:
    """The saved pool of virtual addresses, if this start changes it."""
    saved = tuple(saved_settings(config.data_dir).get("load_balancer_pool", ()))
    return saved if config.master and saved != config.load_balancer_pool else ()


def _report_lost_addresses(config: Config, former_pool: tuple[str, ...], say: Say) -> None:
    def report() -> None:
        pool_change.report(config, former_pool, say)

    if former_pool:
        try:
            run_in_child(report, "the Services could not be read")
        except Refusal as refusal:
            say(f"warning: Services may lose their address with the new --load-balancer-pool; {refusal.message}")


def prepare_start(config: Config) -> None:
    """Check for problems that would occur later, then create what the roles need."""

    def check_store() -> None:
        for peer in store_guard.check(config):
            if peer.ready:  # An old master without a majority is left behind, and must not hold up the others.
                refuse_old_master(f"https://{peer.address}", (config.paths.pki / "ca.crt").read_bytes())

    try:
        run_preflight(config, say_on_stderr)
        run_in_child(check_store, "the store could not be checked")
        prepare(config)
        data_disk.remember(config.data_dir)
    except Refusal as refusal:
        # Record the failure only if it happened with the saved settings, not with new flags.
        if supervisor_of(config) is None and saved_settings(config.data_dir) and load(config.data_dir) == config:
            failures.save_refusal(config, failures.UP, refusal)
        raise


def run_preflight(config: Config, say: Say) -> None:
    """Check the host before anything is changed, and pass warnings to `say`. Raises Refusal."""

    def check_host() -> None:
        key_file.check_key_file(config)
        checks.require_checks_pass(config, say)

    if supervisor_of(config) is not None:
        raise already_running_error(config)
    store_settings.check_etcd(config)
    refuse_abandoning_pods(config)
    if config.real and os.geteuid() == 0 and shutil.which("ip"):  # `check_host` reports a lack of root or `ip`.
        node_netns.check_available(config)
    if exists(config.paths.run):
        lock = try_lock(config)
        if lock is None:
            raise already_running_error(config, "run `knarr down` first")
        stop_unrecorded_roles(config)
        os.close(lock)
    run_in_child(check_host, "the host could not be checked")


def refuse_abandoning_pods(config: Config) -> None:
    """Raises Refusal if the node's name or runtime changes while pods may be running.

    After the change, the node would not find those pods. It would start them a second time on the same volumes, and
    `knarr down` would miss the old pods.
    """
    if os.geteuid() != 0 or not saved_settings(config.data_dir):
        return
    before = load(config.data_dir)
    changed = [flag for flag in config.differing_flags(before) if flag in ("--node-name", "--runtime")]
    # Only a newly set --cri counts as a change, because a different endpoint may lead to the same runtime.
    if config.cri and not before.cri:
        changed.append("--cri")
    if not changed:
        return
    if (namespace := node_netns.find(before)) is not None:
        os.close(namespace)
        raise Refusal(
            f"{changed[0]} cannot change while pods of node {before.node_name} may be running",
            "first run `knarr down`, or reboot; both keep the data",
        )


def update_running_settings(config: Config) -> None:
    """Pass new synced settings to the running master. Raises Refusal if other settings differ, OSError."""
    running = load(config.data_dir) if saved_settings(config.data_dir) else config
    # Only --disable may change while the master runs. The other synced settings need the checks that a start makes.
    if other := [flag for flag in config.differing_flags(running) if flag != "--disable"]:
        raise Refusal(
            f"the cluster in {config.data_dir} runs with another {', '.join(other)}",
            "run `knarr down` first; this keeps the data",
        )
    if config.last_given != running.last_given:
        synced.save_copy(config)
        config.save()


def supervise_detached(config: Config, writer: int, reuse_modules: bool) -> None:
    """The forked child: creates a new session, closes the inherited terminal, and reports refusals through the pipe.
    Never returns."""
    try:
        os.setsid()
        os.umask(0o077)
        config.paths.logs.mkdir(mode=0o700, parents=True, exist_ok=True)
        null = os.open(os.devnull, os.O_RDWR)
        log = os.open(config.paths.log("supervisor"), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        replace_descriptors(null, log, writer)
        os.environ[notify.FD_VARIABLE] = str(writer)
        program, arguments = knarr_command(), ["up", "--data-dir", config.data_dir]
        if reuse_modules:
            relaunch(program, arguments)
        os.execv(program[0], [*program, *arguments])
    except OSError as cause:
        os.environ[notify.FD_VARIABLE] = str(writer)
        notify.report_refusal(os_error_refusal(cause, config.data_dir))
    finally:
        os._exit(1)


def fork_supervisor(config: Config, say: Say, reuse_modules: bool) -> None:
    """Start a supervisor in the background, and wait until the cluster serves. Raises Refusal."""
    reader, writer = os.pipe2(os.O_CLOEXEC)
    child = os.fork()
    if child == 0:
        os.close(reader)
        supervise_detached(config, writer, reuse_modules)
    os.close(writer)
    os.set_blocking(reader, False)
    is_ready = False

    def announced() -> bool:
        nonlocal is_ready
        is_ready = is_ready or read_ready_report(reader, config)
        if is_ready and supervisor_of(config) is None:
            raise SupervisorEnded(config)
        return is_ready

    try:
        await_ready(config, say, Process.of(child), announced)
    finally:
        os.close(reader)


def await_supervisor(config: Config, say: Say, supervisor: Process | None) -> None:
    """Wait until the cluster serves under a supervisor that is not our child. Raises SupervisorEnded, Refusal."""

    def announced() -> bool:
        if supervisor is None or not supervisor.alive():
            raise SupervisorEnded(config)
        return supervisor_of(config) == supervisor

    await_ready(config, say, supervisor, announced)


def enable_unit(config: Config, say: Say, unit: systemd.Unit) -> bool:
    """Enable the unit. Returns whether it was disabled before."""
    save_proxies(config.data_dir)
    changed = unit.set_enabled(True)
    if changed:
        say(f"{unit.name} enabled")
    return changed


def start_unit(config: Config, say: Say, unit: systemd.Unit) -> None:
    """Let systemd run the supervisor, and wait until the cluster serves. Raises Refusal.

    If the supervisor ends, the unit is stopped: systemd would otherwise retry after the user has seen the start fail.
    """
    config.paths.unit_failure.unlink(missing_ok=True)
    newly_enabled = enable_unit(config, say, unit)
    say(f"starting {unit.name}")
    supervisor = None
    try:
        unit.restart()
        supervisor = unit.main_process()
        await_supervisor(config, say, supervisor)
    except Refusal as refusal:
        if supervisor is not None and supervisor.alive():
            raise
        unit.stop()
        if newly_enabled:
            unit.set_enabled(False)
        if exists(config.paths.unit_failure):
            raise Refusal(*json.loads(config.paths.unit_failure.read_bytes())) from None
        raise Refusal(refusal.message, f"see `journalctl -u {unit.name}`") from None


def find_units(directory: str) -> set[systemd.Unit]:
    """The units that would restart a supervisor of this data directory."""
    units = [systemd.installed_unit(directory), *map(systemd.unit_of, find_by_command_line("up", directory))]
    return {unit for unit in units if unit is not None}


def disable_units(directory: str, say: Say) -> None:
    """Keep the cluster from starting at boot."""
    for unit in find_units(directory):
        if unit.set_enabled(False):
            say(f"{unit.name} disabled")


def read_ready_report(reader: int, config: Config) -> bool:
    """Whether the detached supervisor has reported that all roles serve.

    Raises the Refusal that the supervisor reported, or SupervisorEnded if it ended without a report.
    """
    try:
        received = os.read(reader, 65536)
    except BlockingIOError:
        return False
    message: StartReport = json.loads(received) if received.endswith(b"\n") else {}
    if message.get("refused"):
        raise Refusal(message["refused"], message.get("hint", ""))
    if not message.get("ready"):
        raise SupervisorEnded(config)
    return True


def warn_of_lost_majority(config: Config, say: Say) -> bool:
    """Warn if the masters have no majority once this host stops. Returns whether it has warned."""
    if not config.master or role_process(config, "server") is None:
        return False
    if warning := majority.stop_warning(config):
        say(f"warning: {warning}")
    return bool(warning)


def down(config: Config, say: Say) -> None:
    """Stop the servers, then remove the pods and the node's network. Idempotent."""
    with ExitStack() as stack:
        # Open the network namespace first, because it may disappear once its processes have stopped.
        node = node_netns.find(config)
        if node is not None:
            stack.callback(os.close, node)
        log_command(config, "stopping this host on request")
        disable_units(config.data_dir, say)
        with handover.showing_progress(config.paths.handover, say):
            stop_servers(config, say)
        if config.real or node_netns.recorded_inode(config) is not None:
            tear_down_node(config, node, say)


def stop_servers(config: Config, say: Say) -> None:
    """Stop the supervisor and the roles. Also stops roles that an earlier supervisor left behind, recorded or not."""
    supervisor = supervisor_of(config)
    supervisors = [*([supervisor] if supervisor else []), *find_by_command_line("up", config.data_dir)]
    for unit in find_units(config.data_dir):
        unit.stop()
    for each in supervisors:
        each.end(DOWN_SECONDS_MAX)
    ended = bool(supervisors)
    for name in reversed(ROLES):
        known = role_process(config, name)
        for each in [*([known] if known else []), *find_by_command_line(name, config.data_dir)]:
            each.end(STOP_SECONDS_MAX[name])
            ended = True
    if exists(config.paths.run):
        lock = try_lock(config)
        if lock is None:
            raise Refusal(
                f"{config.data_dir} is locked by a `knarr up` whose process was not found",
                "stop that process, then run `knarr down` again",
            )
        os.close(lock)
    if ended:
        say("servers ended")
    config.paths.state.unlink(missing_ok=True)


def tear_down_node(config: Config, node: int | None, say: Say) -> None:
    """Remove the pods, then the network. `node` is the descriptor of the node's network namespace.

    The network is removed last, because it includes the owner mark. A retry needs that mark to recognize the namespace.
    """
    if node is None and node_netns.recorded_inode(config) is not None:
        say("the node's network namespace was not found; stopping its pods without it")
    with node_netns.enter(node):
        try:
            remove_node(
                config.data_dir, config.cri, config.node_name, config.docker_endpoint, cni_bin_dir=config.cni_bin_dir
            )
        except AgentError as error:
            raise Refusal(error.message, error.hint) from None
        remove_network()
    config.paths.node_netns.unlink(missing_ok=True)
    say("pods, their network and mounts are removed")


def remove_orphaned_cluster(directory: str, say: Say) -> bool:
    """Remove what is left of a cluster whose data directory was deleted while it was running. Returns False if this
    network namespace has no trace of that cluster."""
    node = node_netns.orphaned_node_id(directory) if os.geteuid() == 0 else ""
    if not node:
        return False

    disable_units(directory, say)
    for unit in find_units(directory):
        unit.stop()
    for role in ("up", *reversed(ROLES)):
        for process in find_by_command_line(role, directory):
            process.end(STOP_SECONDS_MAX.get(role, DOWN_SECONDS_MAX))
    end_lost_node(directory, node)
    remove_network()
    paths = Paths(Path(directory))
    for folder in (paths.run, paths.logs):
        shutil.rmtree(folder, ignore_errors=True)
    if not exists(paths.store) and not exists(paths.pki):
        # The running roles may have recreated these files while the directory was being deleted.
        for record in (paths.group, paths.progress, paths.masters, paths.synced_settings):
            record.unlink(missing_ok=True)
    for folder in (paths.history, paths.data_dir):  # A running server creates the history's folder again.
        if is_dir(folder) and not any(folder.iterdir()):
            folder.rmdir()
    say(f"removed what was left of the cluster in {directory}")
    return True


def say_on_stderr(text: str) -> None:
    """Print progress to standard error, because standard output is for the result."""
    echo(text, err=True)
