"""Adds kubectl's global flags, such as --context, to knarr's own commands that can work with any cluster.

Decorate a command or its group with `session_flags` and call `open_session`, or with `connection_flags` and call
`open_connection`. A command that works in a namespace declares -n itself. flag_order.py allows the global flags
anywhere on the command line.
"""

from collections.abc import Callable
from typing import Any, Final

import click

from knarr.cli.client_setup import local_kubeconfig
from knarr.cluster.refusal import Refusal
lazy from knarr.client.kubeconfig import ConfigError, Connection
lazy from knarr.kubectl.errors import CommandError, UsageError
lazy from knarr.kubectl.flags import parse
lazy from knarr.kubectl.session import GLOBAL, Session

_KEY: Final = "knarr.global_flags"  # the key of the given flags in click's context
#: These flags take effect only in requests that are sent through a Session.
_SESSION_ONLY: Final = ("request-timeout", "v", "warnings-as-errors", "match-server-version")


class ConnectionOption(click.Option):
    """Marks a command that obeys the flags which choose a cluster and a user."""

    def admits(self, flag: str) -> bool:
        return flag not in ("namespace", *_SESSION_ONLY)


class SessionOption(ConnectionOption):
    """Marks a command that also obeys the flags that affect requests, such as --request-timeout."""

    def admits(self, flag: str) -> bool:
        return flag != "namespace"


def connection_flags[Decorated: Callable[..., Any]](function: Decorated) -> Decorated:
    return _with_options(function, ConnectionOption)


def session_flags[Decorated: Callable[..., Any]](function: Decorated) -> Decorated:
    return _with_options(function, SessionOption)


def _with_options[Decorated: Callable[..., Any]](function: Decorated, kind: type[ConnectionOption]) -> Decorated:
    """Add the connection flags to a command.

    Only the two most common flags are options of click, so that the help stays short.
    """

    def keep(context: click.Context, option: click.Parameter, value: str | None) -> None:
        if value is not None:
            given_flags(context).append(f"{option.opts[0]}={value}")

    for name, metavar, text in (
        ("--context", "NAME", "The context of the kubeconfig to use."),
        ("--kubeconfig", "FILE", "The cluster and the user.  [default: as for kubectl]"),
    ):
        function = click.option(name, cls=kind, metavar=metavar, help=text, expose_value=False, callback=keep)(function)
    return function


def given_flags(context: click.Context | None = None) -> list[str]:
    """The words of the global flags on the command line."""
    context = context or click.get_current_context()
    words: list[str] = context.meta.setdefault(_KEY, [])
    return words


def open_session(namespace: str = "", *, local: bool = True) -> Session:
    """The session that the running command's flags select. The session connects on first use.

    With `local`, a user without a kubeconfig gets this host's cluster.
    """
    try:
        line = parse(GLOBAL, [f"--namespace={namespace}", *given_flags()], command="knarr")
    except UsageError as error:
        raise click.UsageError(str(error).partition("\n")[0]) from None
    return Session(line.flags, "knarr", local_kubeconfig if local else None)


def open_connection(*, local: bool = True) -> Connection:
    """The cluster and the user that the running command's flags select. Raises ConfigError, Refusal."""
    try:
        return open_session(local=local).connection
    except CommandError as error:
        # The session rewords some errors in kubectl's style and drops their hints, so report the original error.
        cause = error.__context__ if isinstance(error.__context__, ConfigError) else error
        raise Refusal(str(cause)) from None
