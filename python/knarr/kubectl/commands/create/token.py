"""kubectl create token: prints a new token of a service account."""

import sys
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.resources import SERVICE_ACCOUNTS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import name_argument
from knarr.kubectl.printers.output import PRINT, result_printer
from knarr.kubectl.session import Object, Session

_BINDABLE_KINDS: Final = ("Node", "Pod", "Secret")


def _create_token(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    _validate_flags(flags)
    spec: Object = {"audiences": list(flags.audience) or None}
    if flags.duration:
        spec["expirationSeconds"] = int(flags.duration)
    if flags.bound_object_kind:
        bound = {"kind": flags.bound_object_kind, "apiVersion": "v1", "name": flags.bound_object_name}
        spec["boundObjectRef"] = bound | ({"uid": flags.bound_object_uid} if flags.bound_object_uid else {})
    request = {"kind": "TokenRequest", "apiVersion": "authentication.k8s.io/v1", "spec": spec}
    with as_command_error(ApiError, "failed to create token: "):
        response = session.ask("POST", SERVICE_ACCOUNTS.path(session.namespace, name, "token"), body=request)
    token = (response.get("status") or {}).get("token")
    if not token:
        raise CommandError("failed to create token: no token in server response")
    if flags.output or flags.template:
        result_printer(session, "created")(response)
    else:  # no trailing newline when a script reads the token
        session.say(token, end="\n" if sys.stdout.isatty() else "")


def _validate_flags(flags: Flags) -> None:
    if flags.duration < 0:
        raise CommandError("--duration must be greater than or equal to 0")
    if flags.duration % 1:
        raise CommandError("--duration cannot be expressed in units less than seconds")
    if "" in flags.audience:
        raise CommandError("--audience must not be an empty string")
    if not flags.bound_object_kind:
        for name in ("bound-object-name", "bound-object-uid"):
            if flags.is_given(name):
                raise CommandError(f"--{name} can only be set if --bound-object-kind is provided")
    elif flags.bound_object_kind not in _BINDABLE_KINDS:
        raise CommandError(f"supported --bound-object-kind values are {', '.join(_BINDABLE_KINDS)}")
    elif not flags.bound_object_name:
        raise CommandError("--bound-object-name is required if --bound-object-kind is provided")


COMMAND = Command(
    usage="SERVICE-ACCOUNT [flags]",
    help="Print a new token of a service account.",
    run=_create_token,
    flags=(
        *PRINT,
        Flag("audience", "Who accepts the token; may be repeated. By default the API server.", ()),
        Flag("duration", "How long the token is valid, such as 20m. 0: the server decides.", default=0.0),
        Flag("bound-object-kind", "The kind of an object without which the token is invalid: Node, Pod or Secret."),
        Flag("bound-object-name", "The name of that object."),
        Flag("bound-object-uid", "The UID of that object."),
    ),
)
