"""Whether a command can ask its user a question."""

import os
import sys


def is_interactive() -> bool:
    if not all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr)):
        return False
    if sys.platform == "win32":  # Windows has no job control.
        return True
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()  # a background job would be stopped by reading
    except OSError:  # not the controlling terminal, so there is no job control
        return True
