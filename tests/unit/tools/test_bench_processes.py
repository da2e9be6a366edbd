"""Goal: a benchmark counts a program's CPU time when it is used. Method: a shell whose child works and then waits."""

import subprocess
import sys

from tests.support.processes import cpu_seconds, cpu_seconds_with_children

WORK = "import time\nwhile time.process_time() < 0.3: pass\nprint(flush=True)\ninput()"


def test_the_time_of_a_child_counts_while_it_runs_and_after_it_ended():
    command = ["sh", "-c", '"$0" -c "$1"; echo; read -r _', sys.executable, WORK]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as shell:
        shell.stdout.readline()
        running = cpu_seconds_with_children(shell.pid) - cpu_seconds([shell.pid])
        shell.stdin.write(b"\n")
        shell.stdout.readline()
        ended = cpu_seconds_with_children(shell.pid) - cpu_seconds([shell.pid])
    assert 0.25 < running <= ended
