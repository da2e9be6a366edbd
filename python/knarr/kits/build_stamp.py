"""Identifies this build.

deploy/lib.sh writes the commit to a stamp file. The commit is not compiled in, so a new commit forces no recompilation.
"""

from pathlib import Path
from typing import NamedTuple

from knarr import _core
from knarr.kits.package_files import package_file


class Build(NamedTuple):
    """The version and commit of this build. Without a stamp, only the version is known."""

    version: str
    commit: str = ""
    tree_state: str = ""  # "dirty" if the sources differ from the commit, else "clean".
    date: str = ""  # The date of the commit rather than of the build, so that builds are reproducible.

    def __str__(self) -> str:
        return self.version + (f" (commit {self.commit[:12]}, {self.tree_state}, {self.date})" if self.commit else "")


def read_stamp(path: Path) -> Build:
    try:
        commit, tree_state, date = path.read_text().split()
    except OSError, ValueError:
        return Build(_core.__version__)
    return Build(_core.__version__, commit, tree_state, date)


BUILD = read_stamp(package_file("_build.txt"))  # Read at import, because an upgrade replaces the file.
