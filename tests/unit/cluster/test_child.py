"""Goal: a child returns its whole result, also on a portable build of Python. Method: a real child, of a process
without threads."""

import subprocess
import sys

PROGRAM = """
import os
from knarr.cluster.child import compute_in_child
vars(os).pop("memfd_create", None)
result = os.urandom(1 << 20)
print(compute_in_child(lambda: result, "failed") == result)
"""


def test_a_large_result_arrives_without_pythons_memfd_create():
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True) == "True\n"
