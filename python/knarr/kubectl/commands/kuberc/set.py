"""kubectl kuberc set"""

from typing import Final

from knarr.kubectl import kuberc
from knarr.kubectl.command import Command
from knarr.kubectl.credential_policy import POLICIES, CredentialPolicy
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.kuberc import Alias, Options, Preferences
from knarr.kubectl.session import Session


def _set(session: Session, line: Line) -> None:
    flags = line.flags
    file, preferences = kuberc.open_for_editing(flags.kuberc)
    if flags.section not in _SECTIONS:
        raise CommandError(f'--section must be "defaults", "aliases", or "credentialplugin", got: {flags.section}')
    kuberc.save(file, _SECTIONS[flags.section](preferences, flags))
    session.say(f"Updated {file}")


def _with_defaults(preferences: Preferences, flags: Flags) -> Preferences:
    if flags.name:
        raise CommandError("--name should not be specified when --section=defaults")
    if flags.prependarg or flags.appendarg:
        raise CommandError("--prependarg and --appendarg are only valid for --section=aliases")
    command, options = _command_and_options(flags)
    defaults = list(preferences.defaults)
    at = next((at for at, (name, _) in enumerate(defaults) if name == command), None)
    if at is None:
        defaults.append((command, options))
    elif not flags.overwrite:
        raise CommandError(f'defaults for command "{command}" already exist, use --overwrite to replace')
    elif options:
        defaults[at] = command, options
    return preferences._replace(defaults=defaults)


def _with_alias(preferences: Preferences, flags: Flags) -> Preferences:
    if not flags.name:
        raise CommandError("--name is required when --section=aliases")
    command, options = _command_and_options(flags)
    if flags.name in preferences.aliases and not flags.overwrite:
        raise CommandError(f'alias "{flags.name}" already exists, use --overwrite to replace')
    old = preferences.aliases.get(flags.name, Alias("", (), (), ()))
    alias = Alias(command, flags.prependarg or old.before, flags.appendarg or old.after, options or old.options)
    return preferences._replace(aliases={**preferences.aliases, flags.name: alias})


def _command_and_options(flags: Flags) -> tuple[str, Options]:
    if not flags.command:
        raise CommandError("--command is required when --section=aliases or --section=defaults")
    options = []
    for text in flags.option:
        name, equals, value = text.partition("=")
        if not equals:
            raise CommandError(f'invalid option format "{text}", expected flag=value')
        options.append((name.lstrip("-"), value))
    return flags.command, options


def _with_policy(preferences: Preferences, flags: Flags) -> Preferences:
    if not flags.policy:
        raise CommandError("--policy is required when --section=credentialplugin")
    if flags.policy not in POLICIES:
        raise CommandError(f' --policy must be  "AllowAll", "DenyAll", or "Allowlist", got: {flags.policy}')
    if bool(flags.allowlist_entry) != (flags.policy == "Allowlist"):
        rule = "may only be used" if flags.allowlist_entry else "is required"
        raise CommandError(f"--allowlist-entry {rule} when --section=credentialplugin and --policy=Allowlist")
    commands = [_allowed_command(entry) for entry in flags.allowlist_entry]
    return preferences._replace(credential_policy=CredentialPolicy(flags.policy, commands or None))


def _allowed_command(entry: str) -> str:
    field, equals, value = entry.partition("=")
    if not equals:
        raise CommandError(f'improperly formatted allowlist entry: "{entry}"')
    if field == "name":
        raise CommandError('allowlist entry field "name" is deprecated, use "command" instead')
    if field != "command":
        raise CommandError(f'unrecognized allowlist entry field: "{field}"')
    if not value.strip():
        raise CommandError('empty value in allowlist entry for field "command"')
    return value


_SECTIONS: Final = {"defaults": _with_defaults, "aliases": _with_alias, "credentialplugin": _with_policy}

COMMAND = Command(
    usage="--section (defaults | aliases | credentialplugin) [flags]",
    help="Set default flags, an alias, or the allowed credential plugins. The file loses its comments.",
    run=_set,
    flags=(
        Flag("section", "defaults, aliases or credentialplugin.", required=True),
        Flag("command", "The command that gets the defaults or the alias, such as 'set env'."),
        Flag("name", "The name of the alias."),
        Flag("option", "A default, as FLAG=VALUE. May be repeated.", ()),
        Flag("prependarg", "An argument that the alias puts before yours. May be repeated.", ()),
        Flag("appendarg", "An argument that the alias puts after yours. May be repeated.", ()),
        Flag("policy", "Which credential plugins may run: AllowAll, DenyAll or Allowlist."),
        Flag("allowlist-entry", "An allowed plugin, as command=PROGRAM. May be repeated.", (), commas=True),
        Flag("overwrite", "Change an entry that exists.", default=False),
    ),
)
