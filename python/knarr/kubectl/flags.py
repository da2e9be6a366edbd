"""Flags in the syntax of kubectl: `--watch`, `--watch=false`, `-o wide`, `-owide`, `-o=wide`, `-it`. They may stand
before or after the other words, up to a `--`.

Source: spf13/pflag, which kubectl uses.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from knarr.kits.text.human_time import days_as_hours
from knarr.kubectl.errors import UsageError
from knarr.values import duration_seconds

_TRUE: Final = ("1", "t", "T", "TRUE", "true", "True")
_FALSE: Final = ("0", "f", "F", "FALSE", "false", "False")


@dataclass(frozen=True, slots=True)
class Flag:
    """A flag. The type of `default` selects how values are parsed: a float is a duration in seconds, given as `1m30s`,
    and a tuple lets the flag be repeated."""

    name: str
    help: str
    default: str | bool | int | float | tuple[str, ...] = ""
    short: str = ""
    commas: bool = False  # whether each value of a repeatable flag is split at commas
    bare: str | bool | None = None  # the value that a bare `--flag` gets; if set, other values need `--flag=VALUE`
    required: bool = False
    unsupported: str = ""  # if set, the reason for rejecting any value but the default
    days: bool = False  # whether a duration may have the unit `d`
    has_plain_seconds: bool = False  # whether a duration may be a number of seconds without a unit

    @property
    def value_is_optional(self) -> bool:
        return isinstance(self.default, bool) or self.bare is not None

    def read(self, text: str) -> Any:
        """Parse a value of this flag. Raises ValueError with Go's message."""
        match self.default:
            case bool():
                if text not in (*_TRUE, *_FALSE):
                    raise ValueError(f'strconv.ParseBool: parsing "{text}": invalid syntax')
                return text in _TRUE
            case int():
                if not re.fullmatch(r"[+-]?\d+", text):
                    raise ValueError(f'strconv.ParseInt: parsing "{text}": invalid syntax')
                return int(text)
            case float() if self.has_plain_seconds and text.isdecimal():
                return float(text)
            case float():
                return duration_seconds(days_as_hours(text) if self.days else text)
            case tuple():
                return tuple(text.split(",")) if self.commas and text else (text,)
        return text


class Flags:
    """The values of all flags of a command, as attributes: `--dry-run` is `dry_run`, and `--as` is `as_`."""

    def __init__(self, flags: Iterable[Flag]) -> None:
        self._declared = {flag.name: flag for flag in flags}
        self._values: dict[str, Any] = {name: flag.default for name, flag in self._declared.items()}
        self._given: set[str] = set()
        self.typed: list[tuple[str, str]] = []  # name and value, in the order of the command line

    def __getattr__(self, name: str) -> Any:
        try:
            return self._values[name.rstrip("_").replace("_", "-")]
        except KeyError:
            raise AttributeError(name) from None

    def __setattr__(self, name: str, value: Any) -> None:
        if name in vars(self).get("_values", ()):
            self._values[name] = value
        else:
            super().__setattr__(name, value)

    def __contains__(self, name: str) -> bool:
        """Whether the command has such a flag."""
        return name in self._values

    def without(self, *names: str) -> Flags:
        """A copy without these flags, for commands that give a common flag such as --selector another meaning."""
        copy = Flags(())
        copy._values = {name: value for name, value in self._values.items() if name not in names}
        copy._declared, copy._given = self._declared, self._given - {*names}
        return copy

    def value_of(self, flag: Flag) -> Any:
        """The value of `flag`. Returns `flag.default` if the command declares a different flag with the same name."""
        return self._values[flag.name] if self._declared.get(flag.name) is flag else flag.default

    def is_given(self, name: str) -> bool:
        """Whether the command line has the flag, whatever its value."""
        return name in self._given

    def set(self, flag: Flag, text: str) -> None:
        """Parse and store a flag's value. Raises ValueError."""
        value = flag.read(text)
        if flag.unsupported and value != flag.default:
            raise ValueError(f"not supported: {flag.unsupported}")
        if isinstance(value, tuple) and flag.name in self._given:
            value = self._values[flag.name] + value
        self._values[flag.name] = value
        self._given.add(flag.name)
        self.typed.append((flag.name, text))


@dataclass(frozen=True, slots=True)
class Line:
    """A command line."""

    flags: Flags
    words: list[str]  # everything that is not a flag
    dash: int | None = None  # the number of words before `--`, or None without one
    command: str = ""  # the command as the user called it (`kubectl create job`)

    @property
    def before_dash(self) -> list[str]:
        return self.words[: self.dash]

    @property
    def after_dash(self) -> list[str]:
        return [] if self.dash is None else self.words[self.dash :]

    def usage_error(self, why: str) -> UsageError:
        """Build the error for an invalid command line. It points to the command's help."""
        return UsageError(f"{why}\nSee '{self.command} -h' for help and examples")

    def check_required(self, flags: Iterable[Flag]) -> None:
        missing = sorted(flag.name for flag in flags if flag.required and not self.flags.is_given(flag.name))
        if missing:
            names = ", ".join(f'"{name}"' for name in missing)
            raise UsageError(f"required flag(s) {names} not set")


def parse(flags: Sequence[Flag], arguments: Sequence[str], *, command: str) -> Line:
    """Parse the arguments of a `command` such as `kubectl get`. If two flags have the same name, the first is used.
    Raises UsageError."""
    long: dict[str, Flag] = {}
    for flag in flags:
        long.setdefault(flag.name, flag)
    short = {flag.short: flag for flag in long.values() if flag.short}
    values, words = Flags(long.values()), list[str]()
    rest = list(arguments)

    def fail(why: str) -> UsageError:
        return UsageError(f"{why}\nSee '{command} --help' for usage.")

    def set_flag(flag: Flag, text: str | None, missing: str) -> None:
        if text is None and flag.value_is_optional:
            text = "true" if flag.bare is None else str(flag.bare)
        elif text is None:
            if not rest:
                raise fail(f"flag needs an argument: {missing}")
            text = rest.pop(0)
        try:
            values.set(flag, text)
        except ValueError as error:
            name = f"-{flag.short}, --{flag.name}" if flag.short else f"--{flag.name}"
            raise fail(f'invalid argument "{text}" for "{name}" flag: {error}') from None

    while rest:
        word = rest.pop(0)
        if word == "--":
            return Line(values, words + rest, len(words), command)
        if word.startswith("--"):
            name, equals, text = word[2:].partition("=")
            known = long.get(name.replace("_", "-"))
            if known is None:
                raise fail(f"unknown flag: --{name}")
            set_flag(known, text if equals else None, f"--{name}")
        elif word.startswith("-") and word != "-":
            letters = word[1:]
            while letters:
                letter, letters = letters[0], letters[1:]
                known = short.get(letter)
                if known is None:
                    raise fail(f"unknown shorthand flag: {letter!r} in {word}")
                if letters.startswith("="):
                    set_flag(known, letters[1:], "")
                    break
                if letters and not known.value_is_optional:
                    set_flag(known, letters, "")
                    break
                set_flag(known, None, f"{letter!r} in {word}")
        else:
            words.append(word)
    return Line(values, words, command=command)
