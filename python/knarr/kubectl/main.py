"""Finds the command that the user has typed, runs it, and prints its error.

A command's file is imported only when it is called. Flags may stand before the command: `kubectl -n web get pods`.
"""

from __future__ import annotations

import importlib
import os
import pkgutil
import signal
import sys
from collections.abc import Mapping, Sequence
from difflib import get_close_matches
from types import ModuleType
from typing import Final

from knarr.client.errors import ApiError, InputError
from knarr.client.kubeconfig import ConfigError
from knarr.kubectl import commands
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, Exit, Several, UsageError, text
from knarr.kubectl.flags import Flag, parse
from knarr.kubectl.session import GLOBAL, Fallback, Session

_COMPLETE: Final = "__complete"
_HELP: Final = Flag("help", "Explain the command.", default=False, short="h")


def names(package: ModuleType = commands) -> list[str]:
    """The commands in a package, as the user types them."""
    found = (module.name for module in pkgutil.iter_modules(package.__path__))
    return sorted(name.strip("_").replace("_", "-") for name in found)


def is_command(arguments: Sequence[str]) -> bool:
    """Whether the first word that is not a flag is one of kubectl's commands."""
    at = _command_at(arguments)
    return at is not None and arguments[at] in (*names(), _COMPLETE)


def main(
    arguments: Sequence[str], program: str, fallback: Fallback = None, others: Mapping[str, str] | None = None
) -> int:
    """Run a command line. program: how the user has called it. fallback: for users who have no kubeconfig. others:
    the program's other commands and their help, for completion. Returns the exit code."""
    try:
        if arguments and arguments[0] == _COMPLETE:
            _complete(list(arguments[1:]), program, fallback, others or {})
        else:
            _run(list(arguments), program, fallback)
        sys.stdout.flush()
        return 0
    except Exit as exit_:
        sys.stdout.flush()
        return exit_.code
    except BrokenPipeError:  # `kubectl get pods | head`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except (CommandError, InputError, ApiError, ConfigError, Several, OSError) as error:
        sys.stdout.flush()
        said = text(error)
        print(said, end="" if said.endswith("\n") else "\n", file=sys.stderr)
        return error.exit_code if isinstance(error, CommandError) else 1


def _run(arguments: list[str], program: str, fallback: Fallback) -> None:
    names_, command, package = _taken(arguments)
    path = [program, *names_]
    unknown = _command_at(arguments, command.flags if command else ())
    if package is not None and unknown is not None and (command is None or command.run is None):
        raise _unknown(arguments[unknown], path, package)
    if command is None or command.run is None:
        wanted = not arguments or any(word in ("-h", "--help") for word in arguments)
        if not wanted:
            parse([*GLOBAL, _HELP], arguments, command=" ".join(path))
        return _explain(path, command, package)
    line = parse([*command.flags, *GLOBAL, _HELP], arguments, command=" ".join(path))
    if line.flags.help:
        return _explain(path, command, package)
    line.check_required(command.flags)
    command.run(Session(line.flags, program, fallback), line)


def _taken(arguments: list[str]) -> tuple[list[str], Command | None, ModuleType | None]:
    """Take the words of the command out of the arguments: `rollout`, `status`. Also returns the package with its own
    commands, if it may have some."""
    package: ModuleType | None = commands
    path, command = list[str](), None
    while package is not None and (at := _command_at(arguments, command.flags if command else ())) is not None:
        module = _find(package, arguments[at])
        if module is None:
            break
        command = module.COMMAND
        path.append(arguments.pop(at))
        package = module if hasattr(module, "__path__") else None
    return path, command, package


def _complete(arguments: list[str], program: str, fallback: Fallback, others: Mapping[str, str]) -> None:
    """Print what may follow. The last word is not complete yet."""
    from knarr.kubectl.completion import answer, written

    *before, current = arguments or [""]
    path, command, package = _taken(before)
    found: list[tuple[str, str]] = []
    files = False
    flags = command.flags if command else ()
    if package is not None and _command_at([*before, current], flags) == len(before):
        known = {name: _about(package, name) for name in names(package)} | ({} if path else dict(others))
        found = [(name, known[name]) for name in sorted(known) if name.startswith(current)]
    if not found:
        found, files = answer([*before, current], path, flags, lambda line: Session(line.flags, program, fallback))
    print(written(found, files=files))


def _about(package: ModuleType, name: str) -> str:
    help_: str = _module(package, name).COMMAND.help
    return help_.partition(". ")[0].rstrip(".")


def _command_at(arguments: Sequence[str], flags: Sequence[Flag] = ()) -> int | None:
    """The position of the first word that is neither a flag nor the value of one. flags: those of the command so far,
    so that `create -f deployment` creates what is in the file."""
    known = [flag for flag in (*GLOBAL, *flags) if not flag.value_is_optional]
    valued = {f"--{flag.name}" for flag in known} | {f"-{flag.short}" for flag in known if flag.short}
    skip = False
    for at, word in enumerate(arguments):
        if word == "--":
            return None
        if not skip and not word.startswith("-"):
            return at
        skip = not skip and word in valued
    return None


def _find(package: ModuleType, word: str) -> ModuleType | None:
    """The module of a command, by its name or an alias."""
    known = names(package)
    if word in known:
        return _module(package, word)
    if package is commands:  # its commands have no aliases, and importing all of them would take long
        return None
    modules = (_module(package, name) for name in known)
    return next((module for module in modules if word in module.COMMAND.aliases), None)


def _module(package: ModuleType, name: str) -> ModuleType:
    file = name.replace("-", "_")
    for module in pkgutil.iter_modules(package.__path__):
        if module.name.strip("_") == file:
            return importlib.import_module(f"{package.__name__}.{module.name}")
    raise AssertionError(f"{package.__name__} has no {name}")


def _unknown(word: str, path: list[str], package: ModuleType) -> UsageError:
    if len(path) > 1:
        return UsageError(f"unknown command \"{word}\"\nSee '{' '.join(path)} -h' for help and examples")
    near = get_close_matches(word, names(package))
    hint = "".join(f"\n\t{name}" for name in near)
    said = f'unknown command "{word}" for "{" ".join(path)}"'
    return UsageError(f"{said}\n\nDid you mean this?{hint}\n" if near else said)


def _explain(path: list[str], command: Command | None, package: ModuleType | None) -> None:
    """Print the help of a command, or of all commands."""
    print(command.help if command else "kubectl's commands, for any Kubernetes cluster.")
    if package is not None:
        print("\nCommands:")
        print("\n".join(f"  {name:<16}{_about(package, name)}" for name in names(package)))
    if command is not None and command.flags:
        print("\nFlags:")
        for flag in command.flags:
            short = f"-{flag.short}, " if flag.short else "    "
            default = "" if flag.default in ("", ()) else f" [default: {_written(flag)}]"
            print(f"  {short}--{flag.name}\n        {flag.help}{default}")
    usage = command.usage if command else "COMMAND"
    print(f"\nUsage:\n  {' '.join(path)} {usage}")
    if command is not None:
        print("\nThe flags of all commands: " + ", ".join(f"--{flag.name}" for flag in GLOBAL))


def _written(flag: Flag) -> str:
    if isinstance(flag.default, float):
        return f"{flag.default:g}s"
    return str(flag.default).lower() if isinstance(flag.default, bool) else str(flag.default)
