"""The time and memory that a command needs."""

import subprocess
import sys
import time
from pathlib import Path

# A child's peak memory starts at that of its parent, so a small process stands between the cluster and the command.
USAGE = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:])
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss, file=sys.stderr)
"""


def time_command(*command: str | Path) -> tuple[bytes, list[float]]:
    """Returns the output, and its seconds, CPU seconds and peak MiB."""
    began = time.monotonic()
    done = subprocess.run([sys.executable, "-c", USAGE, *command], capture_output=True, check=True)
    cpu, kib = map(float, done.stderr.split()[-2:])
    return done.stdout, [time.monotonic() - began, cpu, kib / 1024]
