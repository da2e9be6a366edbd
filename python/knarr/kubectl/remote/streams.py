"""Connects the user's standard streams and terminal to a command in a container.

    main thread     what the command prints  -->  standard output, standard error; finally its exit code
    second thread   standard input, the size of the window  -->  the command

Both threads block, so no event loop is needed. The second thread waits on both standard input and a pipe. The pipe
wakes that thread when the window is resized, or when the command has ended.
"""

import os
import select
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, TextIO
lazy from termios import TCSANOW, tcgetattr, tcsetattr
lazy from tty import setraw

from knarr.client.containers.remote import STDERR, STDOUT, CommandFailed, open_session
from knarr.client.containers.remote import Session as Remote
from knarr.client.dead_ends import container_status, has_exited
from knarr.client.errors import ApiError
from knarr.client.wire import finish, iterate_blocking
from knarr.client.workloads import container_named
from knarr.kubectl.errors import CommandError, Exit, as_command_error
from knarr.kubectl.flags import Flag
from knarr.kubectl.remote.detach import DETACH_KEYS, DetachFilter
from knarr.kubectl.session import Place, Session
from knarr.kubectl.workloads.pods import choose_container

STDIN: Final = Flag("stdin", "Pass standard input to the container.", default=False, short="i")
TTY: Final = Flag("tty", "Use a terminal: keys such as Ctrl-C go to the container.", default=False, short="t")
QUIET: Final = Flag("quiet", "Only print what the container prints.", default=False, short="q")

UPGRADE_FAILED: Final = "unable to upgrade connection: "
_READ_BYTES: Final = 32 << 10
_END: Final = 0  # the stop byte in `_StdinForwarder`'s pipe; other bytes are signal numbers, which start at 1
_STOP_SECONDS: Final = 1.0


# ---- commands ----


def exec_in_container(session: Session, place: Place, container: str, command: Sequence[str]) -> None:
    """Run a command in a container until it ends. Raises Exit if it fails, CommandError, ApiError."""
    tty = session.flags.stdin and session.flags.tty and _has_terminal(session)
    _run_session(session, place, container, command, stdin=session.flags.stdin, tty=tty)


def attach(session: Session, place: Place, container: str) -> None:
    """Attach to a container of a pod. "" means the pod's default container. Raises CommandError, ApiError."""
    stdin, tty, quiet = session.flags.stdin, session.flags.tty, session.flags.quiet
    pod = session.get(place.path())
    if pod["status"].get("phase") in ("Succeeded", "Failed"):
        phase = pod["status"]["phase"]
        raise CommandError(f"cannot attach a container in a completed pod; current phase is {phase}")
    with as_command_error(CommandError, "cannot attach to the container: "):
        container = choose_container(pod, container, None if quiet else session.warn)
    found = container_named(pod, container) or {}
    if tty and not found.get("tty") and not quiet:
        session.warn(f"error: Unable to use a TTY - container {container} did not allocate one")
    tty = bool(stdin and found.get("tty") and _has_terminal(session))
    if not quiet:
        session.warn(
            "All commands and output from this session will be recorded in container logs, including credentials and "
            "sensitive information passed through the command prompt.\n"
            "If you don't see a command prompt, try pressing enter."
        )
    _run_session(session, place, container, None, stdin=stdin, tty=tty)
    if tty and not quiet:
        again = f"'{session.program} attach {place.name} -c {container} -n {place.namespace} -i -t'"
        if found in (pod["spec"].get("ephemeralContainers") or []):
            message = f"the ephemeral container will not be restarted but may be reattached using {again}"
            session.say(f"Session ended, {message} if it is still running")
        else:
            session.say(f"Session ended, resume using {again} command")


def attach_or_log(session: Session, place: Place, container: str, *, from_start: bool = False) -> None:
    """Like `attach`. If the container has already ended, print its log instead. With `from_start`, print the log so far
    before attaching."""
    pod = session.get(place.path())
    if has_exited(pod, container) and "running" not in container_status(pod, container)["state"]:
        _print_log(session, place, container)
        return
    printed = 0
    if from_start:
        try:
            printed = _print_log(session, place, container)
        except ApiError as error:
            session.warn(f"warning: couldn't fetch pre-attach logs: {error}")
    try:
        attach(session, place, container)
    except (CommandError, ApiError) as error:
        session.warn(f"warning: couldn't attach to pod/{place.name}, falling back to streaming logs: {error}")
        _print_log(session, place, container, skip=printed)


def _print_log(session: Session, place: Place, container: str, skip: int = 0) -> int:
    """Print a container's log without the first `skip` bytes. Returns the size of the whole log."""
    size = 0
    for chunk in iterate_blocking(
        session.http.stream(place.path("log"), params={"container": container}, accept="*/*")
    ):
        write_unbuffered(chunk[max(skip - size, 0) :])
        size += len(chunk)
    return size


# ---- streams ----


def write_unbuffered(data: bytes, stream: TextIO | None = None) -> None:
    """Write bytes to standard output, or to another stream, without delay."""
    stream = stream or sys.stdout
    stream.flush()
    stream.buffer.write(data)
    stream.buffer.flush()


def connect_to_container(
    session: Session, place: Place, container: str, command: Sequence[str] | None, *, stdin: bool, tty: bool = False
) -> Remote:
    """Start a command in the container. If the command is None, attach to the running process instead."""
    path = place.path("attach" if command is None else "exec")
    with as_command_error(ApiError, UPGRADE_FAILED):
        return session.finish(open_session(session.http, path, container, command or (), stdin=stdin, tty=tty))


def _print_remote_output(remote: Remote) -> None:
    """Copy the command's stdout and stderr to the local ones. Raises CommandError if the command could not start."""
    streams = {STDOUT: sys.stdout, STDERR: sys.stderr}
    with as_command_error(CommandFailed):
        while (message := finish(remote.read())) is not None:
            channel, data = message
            write_unbuffered(data, streams[channel])


def check_exit_code(session: Session, remote: Remote) -> None:
    """Raise Exit if the remote command exited with a non-zero code."""
    if remote.exit_code:
        session.warn(f"command terminated with exit code {remote.exit_code}")
        raise Exit(remote.exit_code)


def _run_session(
    session: Session, place: Place, container: str, command: Sequence[str] | None, *, stdin: bool, tty: bool
) -> None:
    detach = DetachFilter(session.flags.value_of(DETACH_KEYS)) if tty and command is None else None
    remote = connect_to_container(session, place, container, command, stdin=stdin, tty=tty)
    _copy_streams(remote, detach, stdin=stdin, tty=tty, redraw=command is None)
    check_exit_code(session, remote)


def relay(remote: Remote, *, tty: bool) -> int:
    """Connect the user's streams to a command until it ends. Returns its exit code. Raises CommandError, ApiError."""
    _copy_streams(remote, None, stdin=True, tty=tty, redraw=False)
    return remote.exit_code or 0


def _copy_streams(remote: Remote, detach: DetachFilter | None, *, stdin: bool, tty: bool, redraw: bool) -> None:
    with ExitStack() as stack:
        if tty:
            stack.enter_context(_raw_mode())
        if stdin:
            stack.enter_context(_StdinForwarder(remote, detach, tty=tty, redraw=redraw))
        _print_remote_output(remote)


def _has_terminal(session: Session) -> bool:
    if sys.stdin.isatty():
        return True
    if not session.flags.quiet:
        session.warn("Unable to use a TTY - input is not a terminal or the right kind of file")
    return False


@contextmanager
def _raw_mode() -> Iterator[None]:
    """Put the terminal in raw mode, so that even Ctrl-C is forwarded. Restore it even after SIGTERM or SIGHUP."""

    def stop(number: int, frame: object) -> None:
        raise Exit(1)

    keyboard = sys.stdin.fileno()
    before = tcgetattr(keyboard)
    handlers = {number: signal.signal(number, stop) for number in (signal.SIGTERM, signal.SIGHUP)}
    try:
        setraw(keyboard, TCSANOW)
        yield
    finally:
        tcsetattr(keyboard, TCSANOW, before)
        for number, handler in handlers.items():
            signal.signal(number, handler)


class _StdinForwarder:
    """Sends standard input to a command. On a terminal, it also sends the window size.

    redraw: report a wrong size first, so that an already running program redraws its screen.
    """

    def __init__(self, remote: Remote, detach: DetachFilter | None, *, tty: bool, redraw: bool) -> None:
        self._detach = detach
        self._remote = remote
        self._sends_window_size = tty and sys.stdout.isatty()
        self._redraw = redraw
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> None:
        self._pipe, self._writer = os.pipe()
        if self._sends_window_size:
            os.set_blocking(self._writer, False)
            # Python writes a signal's number into the pipe only if the signal has a handler, so install an empty one.
            signal.signal(signal.SIGWINCH, lambda number, frame: None)
            signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)
        self._thread.start()

    def __exit__(self, *exc: object) -> None:
        if self._sends_window_size:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGWINCH, signal.SIG_DFL)
        os.write(self._writer, bytes([_END]))
        self._thread.join(_STOP_SECONDS)
        if not self._thread.is_alive():
            os.close(self._pipe)
            os.close(self._writer)

    def _run(self) -> None:
        with suppress(ApiError, OSError):  # the command has ended without reading everything, or the terminal is gone
            if self._sends_window_size:
                if self._redraw:
                    self._resize(1)
                self._resize()
            self._forward_input()

    def _forward_input(self) -> None:
        keyboard = sys.stdin.fileno()
        sources = [self._pipe, keyboard]
        while True:
            ready, _, _ = select.select(sources, [], [])
            if self._pipe in ready:
                signals = os.read(self._pipe, _READ_BYTES)
                if _END in signals:
                    return
                if signal.SIGWINCH in signals:
                    self._resize()
            if keyboard in ready:
                typed = os.read(keyboard, _READ_BYTES)
                data, detached = self._detach.feed(typed) if self._detach else (typed, False)
                if data:
                    finish(self._remote.write(data))
                if detached or not typed:
                    finish(self._remote.close_stdin())
                    sources.remove(keyboard)

    def _resize(self, more: int = 0) -> None:
        size = os.get_terminal_size(sys.stdout.fileno())
        finish(self._remote.resize(size.columns + more, size.lines + more))
