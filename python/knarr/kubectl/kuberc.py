"""The user's preferences in ~/.kube/kuberc: aliases, custom flag defaults, and allowed credential plugins.

Source: kubectl `pkg/kuberc`.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise, takewhile
from pathlib import Path
from typing import Any, Final, NamedTuple

from knarr.codec import yaml_dump
from knarr.files.documents import check_types, documents
from knarr.kits.objects import Object
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import exists
from knarr.kits.text.printing import echo
from knarr.kubectl.credential_policy import CredentialPolicy
from knarr.kubectl.errors import CommandError, UnprefixedError
from knarr.kubectl.flags import Flag, Line
lazy from knarr.kits.system.paths import write_atomic

Options = Sequence[tuple[str, str]]
"""Names of flags, with their values."""

_VERSION: Final = "kubectl.config.k8s.io/v1beta1"
#: For each apiVersion of a kuberc, the names of two fields: the list of defaults, and an entry's list of options.
_FIELDS: Final = {
    _VERSION: ("defaults", "options"),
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
    credential_policy: CredentialPolicy = CredentialPolicy()
    unknown_fields: str = ""  # a message about the file's unknown fields, or "" if there are none

    def mistake(self) -> str:
        """The error that would make every command fail with these preferences, or "" if they are valid."""
        if not all(re.fullmatch("[a-zA-Z]+", name) for name in self.aliases):
            return "invalid alias name, can only include alphabetical characters"
        return self.credential_policy.mistake()

    def document(self) -> Object:
        """The preferences as a kuberc document with the newest apiVersion."""

        def listed(options: Options) -> list[Object] | None:
            return [{"name": name, "default": value} for name, value in options] or None

        def present(**fields: object) -> Object:
            return {name: value for name, value in fields.items() if value}

        aliases = [
            {"name": name, "command": alias.command}
            | present(prependArgs=list(alias.before), appendArgs=list(alias.after), options=listed(alias.options))
            for name, alias in self.aliases.items()
        ]
        defaults = [{"command": command, "options": listed(options)} for command, options in self.defaults]
        allowlist = [{"command": command} for command in self.credential_policy.allowlist or ()]
        return {
            "kind": "Preference",
            "apiVersion": _VERSION,
            "defaults": defaults or None,
            "aliases": aliases or None,
            **present(credentialPluginPolicy=self.credential_policy.name, credentialPluginAllowlist=allowlist),
        }


def load(arguments: Sequence[str], *, quiet: bool = False) -> Preferences:
    """Read the file that applies to a command line. A mistake in the default file only prints a warning, which
    `quiet` suppresses. Raises CommandError, OSError."""
    named = _kuberc_flag(arguments)
    file = _find_file(named)
    if file is None:
        if named:
            raise _preferences_error(
                "kuberc error disabling kuberc via KUBERC=off and passing kuberc flag are mutually exclusive"
            )
        return Preferences()
    try:
        preferences = _read_preferences(file)
    except (ValueError, OSError) as error:
        if named or os.environ.get("KUBERC"):
            raise error if isinstance(error, OSError) else _preferences_error(f"kuberc error kuberc: {error}") from None
        if not quiet and os.path.exists(file):
            echo(f"kuberc: no preferences loaded: {error}", err=True)
        return Preferences()
    if preferences.unknown_fields and not quiet:
        echo(f"kuberc: ignoring strict decoding error in {file}: {preferences.unknown_fields}", err=True)
    return preferences


def open_for_editing(named: str) -> tuple[Path, Preferences]:
    """The file and its content, which is empty if the file is missing. `named` is --kuberc. Raises CommandError."""
    file = _find_file(named)
    if file is None:
        raise CommandError("KUBERC is disabled via KUBERC=off environment variable")
    try:
        preferences = _read_preferences(file)
    except FileNotFoundError:
        return file, Preferences()
    except (ValueError, OSError) as error:
        raise CommandError(f"error reading kuberc file: {error}") from None
    if preferences.unknown_fields:  # Saving would delete these fields.
        raise CommandError(f"error reading kuberc file: {preferences.unknown_fields}")
    return file, preferences


def save(file: Path, preferences: Preferences) -> None:
    """Write a kuberc, unless it would make every command fail. Raises CommandError, OSError."""
    if mistake := preferences.mistake():
        raise CommandError(mistake)
    file.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(
        file.resolve(),
        yaml_dump(preferences.document()).encode(),
        file.stat().st_mode & 0o777 if exists(file) else 0o644,
    )


def _find_file(named: str) -> Path | None:
    variable = os.environ.get("KUBERC", "")
    if os.environ.get("KUBECTL_KUBERC", "").lower() == "false" or variable == "off":
        return None
    return Path(named or variable or os.path.expanduser("~/.kube/kuberc"))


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
    data = read_file(file)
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
    schema = {
        "apiVersion": str,
        "kind": str,
        defaults: [entry],
        "aliases": [entry | {"name": str, "prependArgs": [str], "appendArgs": [str]}],
        "credentialPluginPolicy": str,
        "credentialPluginAllowlist": [{"name": str, "command": str}],
    }
    check_types(file, data, document, schema, "a kuberc")

    def pairs(holder: Mapping[str, Any]) -> Options:
        return [(each.get("name") or "", each.get("default") or "") for each in holder.get(options) or ()]

    aliases: dict[str, Alias] = {}
    for each in document.get("aliases") or ():
        name = each.get("name") or ""
        if name in aliases:
            raise _preferences_error(f"duplicate alias name {name}")
        before, after = each.get("prependArgs") or (), each.get("appendArgs") or ()
        aliases[name] = Alias(each.get("command") or "", before, after, pairs(each))
    commands = [(each.get("command") or "", pairs(each)) for each in document.get(defaults) or ()]
    unknown = ", ".join(f'unknown field "{path[1:]}"' for path in _find_unknown_fields(document, schema))
    message = unknown and f"strict decoding error: {unknown}"
    preferences = Preferences(aliases, commands, _credential_policy(document), message)
    if mistake := preferences.mistake():
        raise _preferences_error(mistake)
    return preferences


def _find_unknown_fields(value: Any, schema: Any, path: str = "") -> Iterator[str]:
    """The paths of the fields that the schema lacks, each with a leading dot. The types must have been checked."""
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from _find_unknown_fields(item, schema[0], f"{path}[{index}]")
    elif isinstance(value, dict):
        for name, inner in value.items():
            field = f"{path}.{name}"
            yield from _find_unknown_fields(inner, schema[name], field) if name in schema else [field]


def _credential_policy(document: Object) -> CredentialPolicy:
    def command(entry: Object) -> str:
        names: set[str] = {entry[field] for field in ("name", "command") if entry.get(field)}
        if len(names) > 1:
            raise _preferences_error("an entry of the allowlist has a different name and command: remove the name")
        return "".join(names)

    entries = document.get("credentialPluginAllowlist")
    allowlist = None if entries is None else [command(entry or {}) for entry in entries]
    return CredentialPolicy(document.get("credentialPluginPolicy") or "", allowlist)


def _is_preference(document: Any) -> bool:
    match document:
        case {"kind": "Preference", "apiVersion": str(version)}:
            return version in _FIELDS
    return False


def set_defaults(line: Line, flags: Sequence[Flag], options: Options) -> None:
    """Apply the default values in `options` to the flags that the user has not typed. Raises CommandError."""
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
