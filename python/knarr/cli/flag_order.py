"""Lets a flag stand anywhere: before the command, between its words, or after it, as with kubectl.

click wants each option right after the command that declares it, so the words are put into that order first.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

import click

from knarr.cli.global_flags import ConnectionOption, given_flags
lazy from knarr.kubectl.flags import Flag
lazy from knarr.kubectl.session import GLOBAL

COMMAND_WORDS: Final = "knarr.command_words"  # The key in click's context for the command's words, e.g. `volume list`.
TYPED_FLAGS: Final = "knarr.typed_flags"  # The key for the last value of each flag, before click has parsed them.
#: A subcommand can be called by any name in its tuple.
_ALIASES: Final = (("list", "ls"), ("remove", "rm", "delete"))
#: These flags are not global, but many commands have them. Their value may look like a command: `--data-dir store`.
_COMMON_WITH_VALUE: Final = ("--data-dir", "--config", "--output", "-o")
#: For these commands, --kubeconfig selects the cluster, as the global flag does. For commands that manage a host,
#: --kubeconfig names a file to write.
_READ_KUBECONFIG: Final = ("controllers", "scheduler")


@dataclass(slots=True)
class _Level:
    """A command or group of the command line, and the words that click must find after its name."""

    name: str
    command: click.Command
    options: dict[str, click.Option]
    words: list[str] = field(default_factory=list)


def arrange(context: click.Context, arguments: Sequence[str]) -> list[str]:
    """Move each flag to the command that declares it. Global flags that are not click options go to `given_flags`.
    Raises click.UsageError for a global flag that the command would not obey."""
    rest = list(arguments)
    levels = [_level(context, "", context.command)]
    # The flags that the preceding command does not declare: (the flag and its value, the number of levels before it).
    strays: list[tuple[list[str], int]] = []
    typed = context.meta[TYPED_FLAGS] = {}
    while rest and rest[0] != "--":
        level = levels[-1]
        if _is_flag(rest[0]):
            flag = _pop_flag(context, rest, levels)
            flag_name = _flag_name(flag[0])
            typed[flag_name] = flag[1] if flag[1:] else flag[0].removeprefix(flag_name).removeprefix("=")
            if flag_name in level.options:
                level.words += flag
            else:
                strays.append((flag, len(levels)))
        elif isinstance(level.command, click.Group):
            name = _subcommand_name(context, level.command, rest[0])
            if (command := level.command.get_command(context, name)) is None:
                return [*_words_of(levels), *rest]  # click reports the unknown command
            del rest[0]
            levels.append(_level(context, name, command))
        elif level.command.context_settings.get("allow_interspersed_args", True):
            level.words.append(rest.pop(0))
        else:
            break
    # Each flag is prepended, so go backwards to keep their order: if a flag is repeated, the last one must win.
    for flag, depth in reversed(strays):
        _refuse_other_meaning(context, _flag_name(flag[0]), levels, depth)
        _place_flag(context, flag, levels)
    context.meta[COMMAND_WORDS] = [level.name for level in levels[1:]]
    return [*_words_of(levels), *rest]


def _level(context: click.Context, name: str, command: click.Command) -> _Level:
    options = [each for each in command.get_params(context) if isinstance(each, click.Option)]
    return _Level(name, command, {word: each for each in options for word in (*each.opts, *each.secondary_opts)})


def _words_of(levels: Iterable[_Level]) -> list[str]:
    return [word for level in levels for word in (level.name, *level.words)][1:]


def _subcommand_name(context: click.Context, group: click.Group, word: str) -> str:
    known = group.list_commands(context)
    aliases = (alias for row in _ALIASES if word in row for alias in row if alias in known)
    return word if word in known else next(aliases, word)


def _is_flag(word: str) -> bool:
    return word.startswith("-") and word != "-"


def _flag_name(word: str) -> str:
    return word.partition("=")[0] if word.startswith("--") else word[:2]


def _global_flag(name: str) -> Flag | None:
    return next((each for each in GLOBAL if name.replace("_", "-") in (f"--{each.name}", f"-{each.short}")), None)


def _pop_flag(context: click.Context, rest: list[str], levels: Sequence[_Level]) -> list[str]:
    """Remove the leading flag and its value from `rest`, and return them."""
    word = rest.pop(0)
    name = _flag_name(word)
    if word.startswith("-n="):  # click would keep the equals sign.
        return [name, word.removeprefix("-n=")]
    if word != name or not rest:
        return [word]
    if option := next((level.options[name] for level in reversed(levels) if name in level.options), None):
        has_value = not (option.is_flag or option.count)
    elif known := _global_flag(name):
        has_value = not known.value_is_optional
    else:
        group = levels[-1].command
        is_command = isinstance(group, click.Group) and group.get_command(
            context, _subcommand_name(context, group, rest[0])
        )
        has_value = name in _COMMON_WITH_VALUE or not (is_command or _is_flag(rest[0]))
    return [word, rest.pop(0)] if has_value else [word]


def _refuse_other_meaning(context: click.Context, name: str, levels: Sequence[_Level], depth: int) -> None:
    """Refuse a global flag that is written before a command, if that command has its own option of the same name.

    In that position the flag has kubectl's meaning, so it must not be taken for the command's option.
    """
    owner = next((level for level in levels if name in level.options), None)
    if owner not in levels[depth:] or owner is None or context.resilient_parsing:
        return
    option = owner.options[name]
    known = _global_flag(name)
    if known is None or known.name == "namespace" or isinstance(option, ConnectionOption):
        return
    if known.name == "kubeconfig" and owner.name in _READ_KUBECONFIG:
        return
    command = f"knarr{' '.join(level.name for level in levels)}"
    raise click.UsageError(
        f"Before a command, {name} is kubectl's global flag. For `{command}` it means something else: {option.help}\n"
        f"hint: leave it out, or put it after `{owner.name}` if you mean that",
        context,
    )


def _place_flag(context: click.Context, flag: list[str], levels: Sequence[_Level]) -> None:
    name = _flag_name(flag[0])
    last = levels[-1]
    if owner := next((level for level in levels if name in level.options), None):
        option = owner.options[name]
        if flag == [name] and not (option.is_flag or option.count) and not context.resilient_parsing:
            raise click.BadOptionUsage(name, f"Option {name!r} requires an argument.", context)
        owner.words[:0] = flag
        return
    known = _global_flag(name)
    markers = [each for level in levels for each in level.options.values() if isinstance(each, ConnectionOption)]
    if known and any(each.admits(known.name) for each in markers):
        given_flags(context)[:0] = flag
    elif not known or context.resilient_parsing or last.command.context_settings.get("ignore_unknown_options"):
        last.words[:0] = flag
    elif not isinstance(last.command, click.Group):  # For a group, click says that its command is missing.
        raise click.UsageError(_rejection(name, levels, is_client=bool(markers)), context)


def _rejection(name: str, levels: Sequence[_Level], *, is_client: bool) -> str:
    text = f"`knarr{' '.join(level.name for level in levels)}` does not take {name}"
    if not is_client and "--data-dir" in levels[-1].options and "--kubeconfig" not in levels[-1].options:
        return f"{text}: it works with this host's cluster as a whole, which --data-dir selects."
    return f"{text}."
