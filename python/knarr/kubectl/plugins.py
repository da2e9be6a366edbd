"""kubectl's plugins: the program `kubectl-a-b` on the PATH is the command `a b`.

Source: kubectl `pkg/cmd/plugin.go`, HandlePluginCommand.
"""

import os
import signal
import sys
from collections.abc import Sequence
from itertools import takewhile
from typing import Final
lazy import shutil

PREFIX: Final = "kubectl-"


def find(arguments: Sequence[str]) -> list[str] | None:
    """Find the plugin with the longest matching name. Returns its path and its arguments, or None."""
    words = [word.replace("-", "_") for word in takewhile(lambda word: not word.startswith("-"), arguments)]
    shortest = 2 if words[:1] == ["create"] else 1  # a plugin may add to `create`, but not replace it
    for count in range(len(words), shortest - 1, -1):
        name = PREFIX + "-".join(words[:count])
        if os.sep not in name and (program := shutil.which(name)):
            return [program, *arguments[count:]]
    return None


def run(arguments: Sequence[str]) -> None:
    """Replace this process with the plugin. Returns if there is none. Raises OSError."""
    if command := find(arguments):
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores SIGPIPE, and the plugin would inherit that
        os.execve(command[0], command, os.environ | {"KUBECTL_PATH": os.path.abspath(sys.argv[0])})
