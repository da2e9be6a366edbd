"""Stands in for `knarr` in shell scripts, and has fork_server.py run the command. The server's socket is inherited.

It imports only built-in modules, because `socket` and `signal` alone would double its cost.
"""

import _signal
import _socket
import marshal
import os
import sys


def main(server: int) -> None:
    replies, theirs = _socket.socketpair(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    request = {"words": sys.argv, "hostname": "", "environment": dict(os.environ), "directory": os.getcwd()}
    descriptors = (theirs.fileno(), os.open("/proc/self/ns/net", os.O_RDONLY), 0, 1, 2)
    rights = b"".join(each.to_bytes(4, sys.byteorder) for each in descriptors)
    forwarded = (_signal.SIGINT, _signal.SIGTERM)
    _signal.pthread_sigmask(_signal.SIG_BLOCK, forwarded)  # until the command's pid is known
    _socket.socket(fileno=server).sendmsg([marshal.dumps(request)], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
    theirs.close()
    pid = int(replies.recv(16))
    for number in forwarded:
        _signal.signal(number, lambda received, _frame: os.kill(pid, received))
    _signal.pthread_sigmask(_signal.SIG_UNBLOCK, forwarded)
    code = int(replies.recv(16))
    os._exit(code if code >= 0 else 128 - code)
