"""Finds the command that the user has typed, runs it, and prints its error.

A command's file is imported only when it is called. Flags may stand before the command: `kubectl -n web get pods`.
"""

import importlib
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from types import ModuleType
from typing import IO, Any, Final

from knarr.client.command_headers import one_command
from knarr.client.errors import ApiError, InputError
from knarr.client.kubeconfig import ConfigError
from knarr.kits.text.printing import echo, print_data, with_label
from knarr.kubectl import commands, kuberc, plugins
from knarr.kubectl.changing_commands import note_invalid_line, noted_if_changing
from knarr.kubectl.command import Command
from knarr.kubectl.errors import AggregateError, CommandError, Exit, UsageError, format_for_user
from knarr.kubectl.flags import Flag, parse
from knarr.kubectl.help import KUBECTL_ORDER, format_help, similar_commands
from knarr.kubectl.session import GLOBAL, Fallback, Session
lazy from knarr.kits.text.color import paint
lazy from knarr.kubectl.completion import complete, format_candidates
lazy from knarr.kubectl.resource.builder import use_kustomization
lazy from knarr.kubectl.resource.mutation import change_cause

_COMPLETE: Final = "__complete"
_HELP: Final = Flag("help", "Explain the command.", default=False, short="h")


def command_names(package: ModuleType = commands) -> list[str]:
    """The commands in a package, as the user types them."""
    return sorted(_module_names(package))


@cache
def _module_names(package: ModuleType) -> Mapping[str, str]:
    """Map each command to its module's name. This avoids pkgutil, which would take several milliseconds."""
    entries = [entry for entry in os.scandir(package.__path__[0]) if not entry.name.startswith((".", "__"))]
    found = (entry.name.removesuffix(".py") for entry in entries if entry.name.endswith(".py") or _is_package(entry))
    return {_command_name(module): module for module in found}


def _is_package(entry: os.DirEntry[str]) -> bool:
    return entry.is_dir() and os.path.exists(os.path.join(entry, "__init__.py"))


def _command_name(module: str) -> str:
    return module.strip("_").replace("_", "-")


def is_command(arguments: Sequence[str]) -> bool:
    """Whether the first word that is not a flag is one of kubectl's commands."""
    at = _command_index(arguments, commands)
    return at is not None and arguments[at] in (*command_names(), _COMPLETE)


def with_help_flag(arguments: list[str]) -> list[str]:
    """Turn `help COMMAND` into `COMMAND --help`. Flags before `help` do not matter."""
    at = _command_index(arguments, commands) if "help" in arguments else None
    return [*arguments[at + 1 :], "--help"] if at is not None and arguments[at] == "help" else arguments


def is_alias(arguments: Sequence[str]) -> bool:
    """Whether the first word that is not a flag is an alias from the user's kuberc."""
    at = _command_index(arguments, commands)
    try:
        return at is not None and arguments[at] in kuberc.load(arguments, quiet=True).aliases
    except CommandError, OSError:
        return True  # `main` reports the error


def main(
    arguments: Sequence[str], program: str, fallback: Fallback = None, others: Mapping[str, str] | None = None
) -> int:
    """Run a command line, and return the exit code. `program` is the name that the user typed. `fallback` finds a
    kubeconfig if the user has none. `others` maps the program's other commands to their help, for completion."""
    if isinstance(arguments, str):
        raise TypeError(f"arguments must be a list of words, not the string {arguments!r}")
    hints: list[str] = []
    try:
        if arguments and arguments[0] == _COMPLETE:
            _complete(list(arguments[1:]), program, fallback, others or {})
        else:
            _run(list(arguments), program, fallback, hints)
        sys.stdout.flush()
        return 0
    except Exit as exit_:
        sys.stdout.flush()
        return exit_.code
    except BrokenPipeError:  # the reader has exited, as in `kubectl get pods | head`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except (CommandError, InputError, ApiError, ConfigError, AggregateError, OSError) as error:
        sys.stdout.flush()
        text = format_for_user(error)
        echo(text, nl=not text.endswith("\n"), err=True)
        _print_hints(hints)
        return 1


def _print_hints(hints: Sequence[str]) -> None:
    def paint_label(line: str, stream: IO[Any]) -> str:
        return paint("hint:", "cyan", stream) + line.removeprefix("hint:")

    for hint in hints:
        echo(with_label("hint", hint), err=True, painter=paint_label)


def _run(arguments: list[str], program: str, fallback: Fallback, hints: list[str]) -> None:
    """Find the command and run it. A failing command may append to `hints`."""
    arguments = with_help_flag(arguments)
    preferences = kuberc.load(arguments)
    alias = _expand_alias(arguments, preferences)
    names_, command, package = _pop_command(arguments)
    path = [program, *names_]
    unknown = _command_index(arguments, package, command.flags if command else ())
    if names_ in ([], ["create"]) and unknown == 0:
        plugins.run([*names_, *arguments])
    if package is not None and unknown is not None and (command is None or command.run is None):
        if names_:
            note_invalid_line(program, [*names_, arguments[unknown]])
        raise _unknown_command(arguments[unknown], path, package)
    if command is None or command.run is None:
        wanted = not arguments or any(word in ("-h", "--help") for word in arguments)
        if not wanted:
            parse([*GLOBAL, _HELP], arguments, command=" ".join(path))
        return _print_help(path, command, package)
    try:
        line = parse([*command.flags, *GLOBAL, _HELP], arguments, command=" ".join(path))
        if line.flags.help:
            return _print_help(path, command, package)
        defaults = alias.options if alias else _default_options(preferences, names_)
        kuberc.set_defaults(line, [*command.flags, *GLOBAL], defaults)
        line.check_required(command.flags)
        if "kustomize" in line.flags and line.flags.kustomize:
            use_kustomization(line.flags)
    except CommandError:
        note_invalid_line(program, names_)
        raise
    session = Session(line.flags, program, fallback)
    session.hints = hints
    if "record" in line.flags and line.flags.record:
        session.warn("Flag --record has been deprecated, --record will be removed in the future")
        session.change_cause = change_cause(line)
    with noted_if_changing(session, names_), one_command(" ".join(path)):
        command.run(session, line)
    session.check_warnings()


def _expand_alias(arguments: list[str], preferences: kuberc.Preferences) -> kuberc.Alias | None:
    """Expand an alias in the arguments, in place. A command takes precedence over an alias."""
    at = _command_index(arguments, commands) if preferences.aliases else None
    if at is None or arguments[at] in command_names() or (alias := preferences.aliases.get(arguments[at])) is None:
        return None
    if not _pop_command(alias.command.split())[0]:
        raise UsageError(f'command "{alias.command}" not found to set alias "{arguments[at]}"')
    arguments[at:] = [*alias.command.split(), *alias.before, *arguments[at + 1 :], *alias.after]
    return alias


def _default_options(preferences: kuberc.Preferences, path: list[str]) -> kuberc.Options:
    options: list[tuple[str, str]] = []
    for command, defaults in preferences.defaults:
        words = command.split()
        if not {*words[:1]} & {*command_names()}:
            echo(f'Warning: command "{command}" not found to set kuberc override', err=True)
        elif words[0] == path[0] and _pop_command(words)[0] == path:
            options += defaults
    return options


def _pop_command(arguments: list[str]) -> tuple[list[str], Command | None, ModuleType | None]:
    """Remove the command's words, such as `rollout status`, from the arguments. Returns these words, the command, and
    the package of its subcommands, if any."""
    package: ModuleType | None = commands
    path, command = list[str](), None
    while (
        package is not None and (at := _command_index(arguments, package, command.flags if command else ())) is not None
    ):
        module = _find_command_module(package, arguments[at])
        if module is None:
            break
        command = module.COMMAND
        del arguments[at]
        path.append(_command_name(module.__name__.rpartition(".")[2]))
        package = module if hasattr(module, "__path__") else None
    return path, command, package


def _complete(arguments: list[str], program: str, fallback: Fallback, others: Mapping[str, str]) -> None:
    """Print the completions of the last argument."""
    *before, current = arguments or [""]
    path, command, package = _pop_command(before)
    found: list[tuple[str, str]] = []
    files = False
    flags = command.flags if command else ()
    if package is not None and _command_index([*before, current], package, flags) == len(before):
        known = {name: _command_summary(package, name) for name in command_names(package)} | (
            {} if path else dict(others)
        )
        found = [(name, known[name]) for name in sorted(known) if name.startswith(current)]
    if not found:
        found, files = complete([*before, current], path, flags, lambda line: Session(line.flags, program, fallback))
    print_data(format_candidates(found, files=files))


def _command_summary(package: ModuleType, name: str) -> str:
    help_: str = _import_command(package, name).COMMAND.help
    return help_.partition(". ")[0].rstrip(".")


def _command_index(arguments: Sequence[str], package: ModuleType | None, flags: Sequence[Flag] = ()) -> int | None:
    """The index of the first word that is neither a flag nor a flag's value, or None.

    With the parent command's `flags`, the word `deployment` in `create -f deployment` is a flag value. An unknown flag
    takes the next word as its value, unless that word is a command: `-o wide get`, `-A get`."""
    known = {name: flag for flag in (_HELP, *GLOBAL, *flags) for name in (f"--{flag.name}", f"-{flag.short}")}
    previous = ""
    for at, word in enumerate(arguments):
        if word == "--":
            return None
        if previous in known:
            is_value = not known[previous].value_is_optional
        else:
            may_take_value = "=" not in previous and (previous.startswith("--") or len(previous) == 2)
            is_value = (
                may_take_value and not word.startswith("-") and (package is None or word not in command_names(package))
            )
        if not is_value and not word.startswith("-"):
            return at
        previous = "" if is_value or word == "-" else word
    return None


def _find_command_module(package: ModuleType, word: str) -> ModuleType | None:
    """The module of a command, by its name or an alias."""
    known = command_names(package)
    if word in known:
        return _import_command(package, word)
    if package is commands:  # top-level commands have no aliases, and importing them all is slow
        return None
    modules = (_import_command(package, name) for name in known)
    return next((module for module in modules if word in module.COMMAND.aliases), None)


def _import_command(package: ModuleType, name: str) -> ModuleType:
    return importlib.import_module(f"{package.__name__}.{_module_names(package)[name]}")


def _unknown_command(word: str, path: list[str], package: ModuleType) -> UsageError:
    if len(path) > 1:
        return UsageError(f"unknown command \"{word}\"\nSee '{' '.join(path)} -h' for help and examples")
    near = sorted(similar_commands(word, command_names(package)), key=KUBECTL_ORDER.index)
    hint = "".join(f"\n\t{name}" for name in near)
    message = f'unknown command "{word}" for "{" ".join(path)}"'
    return UsageError(f"{message}\n\nDid you mean this?{hint}\n" if near else message)


def _print_help(path: list[str], command: Command | None, package: ModuleType | None) -> None:
    echo(
        format_help(
            path, command, {name: _command_summary(package, name) for name in command_names(package)} if package else {}
        )
    )
