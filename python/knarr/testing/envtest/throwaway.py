"""Runs a program against a temporary cluster, and stops the cluster when the program exits."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from knarr.apiserver import Options
from knarr.cluster.assembly import create_certificates, temporary_folder
from knarr.cluster.refusal import Refusal
from knarr.kits.log_format import log_to_stderr
from knarr.testing.envtest.control_plane import control_plane
from knarr.testing.envtest.parts import chosen_parts


def run_with_cluster(command: Sequence[str]) -> int:
    """Run a program, and return its exit code as a shell would. Raises Refusal, OSError.

    The cluster serves until the program has ended, so that the program can clean up after a signal.
    """
    parts = chosen_parts("all")
    if shutil.which(command[0]) is None:
        raise Refusal(f"{command[0]}: no such program, or it is not executable")
    log_to_stderr("error")
    program = _Program()
    with temporary_folder() as directory:
        config = create_certificates(directory)
        paths, disabled = config.paths, () if "serviceaccount" in parts.controllers else ("ServiceAccount",)
        options = Options(
            str(paths.store), str(paths.pki), config.node_ip, 0, config.service_cidr, disabled_plugins=disabled
        )
        with control_plane(options, parts, paths.admin_kubeconfig) as plane:
            code = program.run(command, str(paths.admin_kubeconfig))
            plane.check()
    return code if code >= 0 else 128 - code


class _Program:
    """The child process, which gets this process's signals. On a terminal, it shares our process group, so that it can
    read input and be suspended. Otherwise it has its own group, so that the signals also reach its children."""

    def __init__(self) -> None:
        self._target = 0  # The argument for kill(2), while the program runs.
        self._early_signal = 0
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
            # Under nohup, SIGHUP must stay ignored.
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, self._forward)

    def _forward(self, number: int, _frame: object) -> None:
        is_from_keyboard = number in (signal.SIGINT, signal.SIGQUIT) and _foreground_group() == os.getpgrp()
        if not self._target:
            self._early_signal = number
        elif not is_from_keyboard:  # The terminal sends keyboard signals to the program too.
            with suppress(ProcessLookupError, PermissionError):
                os.kill(self._target, number)

    def run(self, command: Sequence[str], kubeconfig: str) -> int:
        if self._early_signal:
            return -self._early_signal
        has_terminal = _foreground_group() is not None
        environment = os.environ | {"KUBECONFIG": kubeconfig}
        # Inside a pod, some clients would prefer the pod's real cluster to KUBECONFIG.
        for name in ("KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT", "KUBERNETES_MASTER"):
            environment.pop(name, None)
        group, sign = (None, 1) if has_terminal else (0, -1)
        with _watchdog() as pipe:
            # The child sends its pid to the watchdog before the program starts. The parent might be killed before it
            # could send the pid.
            def register() -> None:
                os.write(pipe, b"%d\n" % (sign * os.getpid()))

            child = subprocess.Popen(command, env=environment, process_group=group, preexec_fn=register)
            self._target = sign * child.pid
            if self._early_signal:
                child.send_signal(self._early_signal)
            code = child.wait()
            self._target = 0
        return code


def _foreground_group() -> int | None:
    """The process group that gets Ctrl-C, or None without a terminal."""
    try:
        with open("/dev/tty", "rb", buffering=0) as terminal:
            return os.tcgetpgrp(terminal.fileno())
    except OSError:
        return None


@contextmanager
def _watchdog() -> Iterator[int]:
    """Start a watchdog shell, and yield a pipe for sending it a pid.

    If the current process is killed, the shell sends SIGTERM to that pid.
    """
    script = 'read -r target && ! read -r _ && kill -s TERM -- "$target" 2>/dev/null'
    shell = subprocess.Popen(["/bin/sh", "-c", script], stdin=subprocess.PIPE, start_new_session=True)
    assert shell.stdin is not None
    try:
        yield shell.stdin.fileno()
    finally:
        shell.communicate(b"\n\n")
