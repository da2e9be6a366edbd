"""Stands in for `knarr` in shell scripts, or for `python -P -m MODULE`, and has fork_server.py run the command.

It imports only built-in modules, because `socket` and `signal` alone would double its cost.
"""

import _signal  # type: ignore[import-not-found]
import _socket
import marshal
import os
import sys

SOCKET, USED_COMMANDS = "socket", "used"  # in the server's directory
PYTHON = "python"  # the stand-in for the interpreter, in the same directory


def send(server: str, words: list[str], notify: int | None = None) -> _socket.socket:
    """Have a command run in this process's place. Returns the socket for its pid and its exit code.

    The command is killed when that socket closes, unless it is a supervisor: one that is given a `notify` pipe.
    """
    umask = os.umask(0)
    os.umask(umask)
    request = {"words": words, "hostname": os.uname().nodename, "environment": dict(os.environ), "umask": umask}
    request["is_tied"] = notify is None
    replies, theirs = _socket.socketpair(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    places = (os.open("/proc/self/ns/net", os.O_RDONLY), os.open(".", os.O_PATH))
    descriptors = (theirs.fileno(), *places, 0, 1, 2, *(() if notify is None else (notify,)))
    rights = b"".join(each.to_bytes(4, sys.byteorder) for each in descriptors)
    requests = _socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM)
    requests.connect(f"{server}/{SOCKET}")
    requests.sendmsg([marshal.dumps(request)], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
    theirs.close()
    return replies


def is_first_use(used_commands: str, name: str) -> bool:
    """Whether this is the first question about a verb or a module. The real program must then run."""
    try:
        os.close(os.open(f"{used_commands}/_{name.encode().hex()[:200]}", os.O_CREAT | os.O_EXCL))
    except FileExistsError:
        return False
    return True


def main(server: str) -> None:
    words, used_commands = sys.argv, f"{server}/{USED_COMMANDS}"
    if words[0] == f"{server}/{PYTHON}":
        words = words[1:]
        if is_first_use(used_commands, words[2]):
            os.execv(sys.executable, [sys.executable, *words])
    elif words[0] == f"{server}/knarr" and words[1:] and is_first_use(used_commands, words[1]):
        knarr = f"{os.path.dirname(sys.executable)}/knarr"
        os.execv(knarr, [knarr, *words[1:]])
    forwarded = (_signal.SIGINT, _signal.SIGTERM)
    _signal.pthread_sigmask(_signal.SIG_BLOCK, forwarded)  # until the command's pid is known
    replies = send(server, words)
    pid = int(replies.recv(16))

    def forward(number: int, _frame: object) -> None:
        try:  # noqa: SIM105 - contextlib is not built in
            os.kill(pid, number)
        except ProcessLookupError:
            pass

    for number in forwarded:
        _signal.signal(number, forward)
    _signal.pthread_sigmask(_signal.SIG_UNBLOCK, forwarded)
    code = int(replies.recv(16))
    os._exit(code if code >= 0 else 128 - code)
