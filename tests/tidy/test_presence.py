"""Goal: the product does not ask pathlib whether a file exists, because pathlib takes every error for "no"."""

import re
from pathlib import Path

PACKAGE = Path(__file__).parents[2] / "python" / "knarr"
# `entry` is an os.DirEntry, which raises errors. So do the repositories of volume backups, which are awaited.
LENIENT_CALL = re.compile(r"(?<!\bentry)\.(?:(?:exists|is_dir|is_file|is_socket|is_symlink)\(\)|r?glob\()")
ALLOWED = {
    "controllers/__init__.py": "lists knarr's own modules",
    "kubectl/resource/builder.py": "expands a user's pattern, which may contain `**`",
}


def test_files_are_looked_for_with_the_module_presence():
    callers = {
        str(path.relative_to(PACKAGE))
        for path in PACKAGE.rglob("*.py")
        for line in path.read_text().splitlines()
        if LENIENT_CALL.search(line) and "await " not in line
    }
    assert callers == ALLOWED.keys()
