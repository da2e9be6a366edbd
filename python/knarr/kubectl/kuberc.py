"""The user's preferences in ~/.kube/kuberc: aliases, and other defaults for flags.

Source: kubectl `pkg/kuberc`.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Mapping, Sequence
from itertools import pairwise, takewhile
from pathlib import Path
from typing import Any, Final, NamedTuple

from knarr.files.documents import check_types, documents
from knarr.kubectl.errors import UnprefixedError
from knarr.kubectl.flags import Flag, Line

Options = Sequence[tuple[str, str]]
"""Names of flags, with their values."""

#: The names of the list of defaults and of the lists of options, by version.
_FIELDS: Final = {
    "kubectl.config.k8s.io/v1beta1": ("defaults", "options"),
    "kubectl.config.k8s.io/v1alpha1": ("overrides", "flags"),
}


class Alias(NamedTuple):
    command: str
    before: Sequence[str]  # arguments to prepend to the user's
    after: Sequence[str]  # arguments to append
    options: Options


class Preferences(NamedTuple):
    """The contents of a kuberc."""

    aliases: Mapping[str, Alias] = {}
    defaults: Sequence[tuple[str, Options]] = ()  # commands, each with its default flags


def load(arguments: Sequence[str], *, quiet: bool = False) -> Preferences:
    """Read the file that applies to a command line. A mistake in the default file only prints a warning, which
    `quiet` suppresses. Raises CommandError, OSError."""
    named, variable = _kuberc_flag(arguments), os.environ.get("KUBERC", "")
    if os.environ.get("KUBECTL_KUBERC", "").lower() == "false" or variable == "off":
        if named:
            raise _preferences_error(
                "kuberc error disabling kuberc via KUBERC=off and passing kuberc flag are mutually exclusive"
            )
        return Preferences()
    file = Path(named or variable or os.path.expanduser("~/.kube/kuberc"))
    try:
        return _read_preferences(file)
    except (ValueError, OSError) as error:
        if named or variable:
            raise error if isinstance(error, OSError) else _preferences_error(f"kuberc error kuberc: {error}") from None
        if not quiet and os.path.exists(file):
            print(f"kuberc: no preferences loaded: {error}", file=sys.stderr)
        return Preferences()


def _preferences_error(reason: str) -> UnprefixedError:
    return UnprefixedError(f"error occurred while applying preferences {reason}")


def _kuberc_flag(arguments: Sequence[str]) -> str:
    """The value of --kuberc, which is needed before the command and its flags are known."""
    for word, following in pairwise([*takewhile(lambda word: word != "--", arguments), ""]):
        name, equals, value = word.partition("=")
        if name == "--kuberc":
            return value if equals else following
    return ""


def _read_preferences(file: Path) -> Preferences:
    """Parse a kuberc file. Raises ValueError, OSError."""
    data = file.read_bytes()
    try:
        found = list(documents(data))
    except ValueError as error:
        raise ValueError(f"{file}: {error}") from None
    if not found:
        return Preferences()
    document = next(filter(_is_preference, found), None)
    if document is None:
        raise ValueError(f"{file}: expected the kind Preference of {' or '.join(_FIELDS)}")
    defaults, options = _FIELDS[document["apiVersion"]]
    entry = {"command": str, options: [{"name": str, "default": str}]}
    schema = {defaults: [entry], "aliases": [entry | {"name": str, "prependArgs": [str], "appendArgs": [str]}]}
    check_types(file, data, document, schema, "a kuberc")

    def pairs(holder: Mapping[str, Any]) -> Options:
        return [(each.get("name") or "", each.get("default") or "") for each in holder.get(options) or ()]

    aliases: dict[str, Alias] = {}
    for each in document.get("aliases") or ():
        name = each.get("name") or ""
        if not re.fullmatch("[a-zA-Z]+", name):
            raise _preferences_error("invalid alias name, can only include alphabetical characters")
        if name in aliases:
            raise _preferences_error(f"duplicate alias name {name}")
        before, after = each.get("prependArgs") or (), each.get("appendArgs") or ()
        aliases[name] = Alias(each.get("command") or "", before, after, pairs(each))
    return Preferences(aliases, [(each.get("command") or "", pairs(each)) for each in document.get(defaults) or ()])


def _is_preference(document: Any) -> bool:
    match document:
        case {"kind": "Preference", "apiVersion": str(version)}:
            return version in _FIELDS
    return False


def set_defaults(line: Line, flags: Sequence[Flag], options: Options) -> None:
    """Set the flags that the user has not typed. Raises CommandError."""
    command = line.command.partition(" ")[2]
    for name, value in [option for option in options if not line.flags.is_given(option[0])]:
        flag = next((flag for flag in flags if flag.name == name), None)
        if name.startswith("-"):
            raise _preferences_error(f"flag name {name} should be in long form without dashes")
        if flag is None:
            raise _preferences_error(f"invalid flag {name} for command {command}")
        try:
            line.flags.set(flag, value)
        except ValueError as error:
            raise _preferences_error(
                f"could not apply value {value} to flag {name} in command {command}: {error}"
            ) from None
