"""kubectl plugin list"""

import os
from pathlib import Path

from knarr.kits.system.presence import glob, is_file
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.plugins import PREFIX
from knarr.kubectl.session import Session


def _list(session: Session, line: Line) -> None:
    directories = dict.fromkeys(filter(None, os.get_exec_path()))
    files = [file for directory in directories for file in sorted(glob(Path(directory), f"{PREFIX}*")) if is_file(file)]
    if not files:
        raise CommandError("unable to find any kubectl plugins in your PATH")
    session.say("The following compatible plugins are available:\n")
    first: dict[str, Path] = {}
    warnings = 0
    for file in files:
        session.say(file.name if line.flags.name_only else str(file))
        problems = (
            [] if os.access(file, os.X_OK) else [f"{file} identified as a kubectl plugin, but it is not executable"]
        )
        if first.setdefault(file.name, file) != file:
            problems.append(f"{file} is overshadowed by a similarly named plugin: {first[file.name]}")
        for problem in problems:
            session.warn(f"  - warning: {problem}")
        warnings += len(problems)
    if warnings:
        raise CommandError(f"{warnings} plugin warnings were found" if warnings > 1 else "one plugin warning was found")


COMMAND = Command(
    usage="[--name-only]",
    help="List the plugins on the PATH.",
    run=_list,
    flags=(Flag("name-only", "Print names instead of paths.", default=False),),
)
