"""Generates tests/compatibility/interface.txt, the record of what programs may rely on.

Only additions are written. To break something on purpose, remove it from the file, and add a step to the changelog.
"""

import sys

from tools import public_interface
from tools.committed import ROOT, write_or_compare

RECORD = ROOT / "tests" / "compatibility" / "interface.txt"


def run(check: bool) -> int:
    """Write the record, or compare it. Returns the exit code."""
    offered = public_interface.lines()
    if lost := public_interface.missing(RECORD.read_text(encoding="utf-8").splitlines(), offered):
        sys.stderr.writelines(f"programs could no longer use {each}\n" for each in lost)
        sys.stderr.write(f"hint: keep that, or remove it from {RECORD.name} and add an upgrade step to CHANGELOG.md\n")
        return 1
    return write_or_compare(RECORD, "".join(f"{line}\n" for line in offered), "public", check)
