"""kubectl config set-credentials"""

from collections.abc import Mapping, Sequence
from typing import Final

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import Kubeconfigs, certificate_fields, check_embeddable
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.session import Object, Session

_MODES: Final = ("IfAvailable", "Never", "Always")
_EXEC_FIELDS: Final = {
    "exec-api-version": "apiVersion",
    "exec-interactive-mode": "interactiveMode",
    "exec-provide-cluster-info": "provideClusterInfo",
}


def _set_credentials(session: Session, line: Line) -> None:
    flags = line.flags
    if len(line.words) != 1:
        raise UsageError(f"unexpected args: [{' '.join(line.words)}]")
    name = line.words[0]
    if not name:
        raise CommandError("you must specify a non-empty user name")
    _validate_flags(flags)
    config = Kubeconfigs(session)
    user = config.sections["users"].get(name, {}) | _certificate_changes(flags) | _login_changes(flags)
    config.put("users", name, _with_exec_plugin(_with_auth_provider(user, flags), flags))
    session.say(f'User "{name}" set.')


def _validate_flags(flags: Flags) -> None:
    if flags.token and (flags.username or flags.password):
        raise CommandError(
            "you cannot specify more than one authentication method at the same time: --token, --username/--password"
        )
    files = {name: getattr(flags, name) for name in ("client-certificate", "client-key")}
    if flags.embed_certs:
        if not any(files.values()):
            raise CommandError("you must specify a --client-certificate or --client-key to embed")
        for name, file in files.items():
            if file:
                check_embeddable(name, file)
    if flags.exec_interactive_mode and flags.exec_interactive_mode not in _MODES:
        raise CommandError(f"invalid interactive mode type, can be only {', '.join(_MODES)}")


def _certificate_changes(flags: Flags) -> Object:
    changes: Object = {}
    for name in ("client-certificate", "client-key"):
        if file := getattr(flags, name):
            changes |= certificate_fields(name, file, embed=flags.embed_certs)
    return changes


def _login_changes(flags: Flags) -> Object:
    """The changed login fields. Setting a token clears the password, and vice versa."""
    changes: Object = {name: getattr(flags, name) for name in ("token", "username", "password") if flags.is_given(name)}
    if flags.token:
        changes |= {"username": "", "password": ""}
    elif flags.username or flags.password:
        changes["token"] = ""
    return changes


def _with_auth_provider(user: Object, flags: Flags) -> Object:
    """Apply the --auth-provider flags. A new provider name discards the old configuration."""
    provider: Object = user.get("auth-provider") or {}
    if flags.is_given("auth-provider") and provider.get("name") != flags.auth_provider:
        provider = {"name": flags.auth_provider}
    if not provider:
        return user
    config = _apply_pairs(provider.get("config") or {}, flags.auth_provider_arg, "auth-provider-arg")
    return user | {"auth-provider": provider | {"config": config}}


def _with_exec_plugin(user: Object, flags: Flags) -> Object:
    """Apply the --exec-* flags. They have no effect without an existing plugin or --exec-command."""
    plugin: Object = dict(user.get("exec") or {})
    if flags.is_given("exec-command"):
        plugin |= {"command": flags.exec_command, "args": None}
    if not plugin:
        return user
    plugin |= {field: getattr(flags, name) for name, field in _EXEC_FIELDS.items() if flags.is_given(name)}
    if flags.exec_arg:
        plugin["args"] = list(flags.exec_arg)
    if flags.exec_env:
        env = _apply_pairs(
            {each["name"]: each["value"] for each in plugin.get("env") or []}, flags.exec_env, "exec-env"
        )
        plugin["env"] = [{"name": name, "value": value} for name, value in env.items()]
    return user | {"exec": plugin}


def _apply_pairs(known: Mapping[str, str], given: Sequence[str], flag: str) -> dict[str, str]:
    """Return the mapping with changes applied: `name=value` sets an entry, and `name-` removes it."""
    values = dict(known)
    invalid = [pair for pair in given if pair.find("=") < 1 and (not pair.endswith("-") or pair == "-")]
    if invalid:
        raise CommandError(f"invalid {flag} format: {', '.join(invalid)}")
    for pair in given:
        name, equals, value = pair.partition("=")
        if equals:
            values[name] = value
        else:
            values.pop(pair.removesuffix("-"), None)
    return values


COMMAND = Command(
    usage="NAME [--token TOKEN] [flags]",
    help="Create or change a user. Fields that are not given stay as they are.",
    run=_set_credentials,
    flags=(
        Flag("client-certificate", "The file with the client certificate."),
        Flag("client-key", "The file with the key of the client certificate."),
        Flag("embed-certs", "Copy the certificate and its key into the kubeconfig.", default=False),
        Flag("username", "The name for basic authentication."),
        Flag("password", "The password for basic authentication."),
        Flag("auth-provider", "An authentication plugin of kubectl. knarr cannot connect with it."),
        Flag("auth-provider-arg", "Its settings: NAME=VALUE; NAME- removes one.", default=(), commas=True),
        Flag("exec-command", "The program that gets credentials."),
        Flag("exec-api-version", "The API version that the program speaks."),
        Flag("exec-arg", "Arguments for the program.", default=(), commas=True),
        Flag("exec-env", "Environment variables for the program: NAME=VALUE; NAME- removes one.", default=()),
        Flag("exec-interactive-mode", "Whether the program may ask the user: IfAvailable, Never, Always."),
        Flag("exec-provide-cluster-info", "Tell the program which cluster it is for.", default=False),
    ),
)
