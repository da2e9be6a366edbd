"""Generates tests/compatibility/interface/unreleased.txt: the part of the public interface that no release has yet.

The other files of that directory are the releases. They are never written again.
"""

from tools import public_interface
from tools.committed import ROOT, write_or_compare

DIRECTORY = ROOT / "tests" / "compatibility" / "interface"
UNRELEASED = DIRECTORY / "unreleased.txt"


def run(check: bool) -> int:
    """Write the listing, or compare it. Returns the exit code."""
    releases = (file for file in DIRECTORY.glob("*.txt") if file != UNRELEASED)
    released = {entry for file in releases for entry in file.read_text(encoding="utf-8").splitlines()}
    text = "".join(f"{entry}\n" for entry in sorted(public_interface.entries() - released))
    return write_or_compare(UNRELEASED, text, "public", check)
