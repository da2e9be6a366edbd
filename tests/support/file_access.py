"""What another user of the host can do in a directory, if that user knows all names in it."""

import subprocess
from pathlib import Path

NOBODY = 65534


def accessible_paths(directory: Path, user: int) -> set[Path]:
    """The files and directories, mounted ones too, that the user can read or write. Needs root."""
    names = subprocess.run(["find", directory, "!", "-type", "l"], stdout=subprocess.PIPE, text=True).stdout
    assert names, f"{directory} does not exist"
    script = 'while IFS= read -r path; do if [ -r "$path" ] || [ -w "$path" ]; then printf "%s\\n" "$path"; fi; done'
    found = subprocess.check_output(
        ["/bin/sh", "-c", script], input=names, text=True, user=user, group=user, extra_groups=[], cwd="/"
    )
    return set(map(Path, found.splitlines()))
