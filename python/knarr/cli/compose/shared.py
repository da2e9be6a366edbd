"""What the subcommands of `knarr compose` share: flags, the project in the cluster, and output."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import click

from knarr.cli.colors import highlight
from knarr.cli.global_flags import Decorated, open_session
from knarr.cluster.refusal import Refusal
from knarr.kits.text.color import Style, paint

if TYPE_CHECKING:
    from knarr.compose.stored import Stored

_STYLES: Final[dict[str, Style]] = {"healthy": "green", "running": "green", "completed": "green", "unchanged": "dim"}
TIMEOUT: Final = click.option(
    "--timeout", type=click.IntRange(1), default=900, metavar="SECONDS", show_default=True, help="How long to wait."
)


def always(*flags: str) -> Callable[[Decorated], Decorated]:
    """Flags that users of Docker Compose type by habit."""
    return click.option(*flags, is_flag=True, expose_value=False, help="Accepted, and always the case.")


@contextmanager
def project_in_cluster(project: str, namespace: str) -> Iterator[Stored]:
    from knarr.client.errors import ApiError, InputError
    from knarr.client.kubeconfig import ConfigError
    from knarr.compose.names import PART_OF, object_name
    from knarr.compose.stored import Stored
    from knarr.kits.text.wording import printable
    from knarr.kubectl.errors import CommandError, format_for_user

    name = object_name(project)
    try:
        yield Stored(open_session().http, namespace or name, {PART_OF: name})
    except (ApiError, CommandError, ConfigError, InputError) as error:
        hint = "if you may use only some namespaces, name one with -n" if getattr(error, "code", 0) == 403 else ""
        raise Refusal(printable(format_for_user(error).removeprefix("error: ")), hint) from None


def say(text: str) -> None:
    click.echo(highlight(text, sys.stderr), err=True)


def warn(text: str) -> None:
    say(f"warning: {text}")


def show(title: str, state: str) -> None:
    click.echo(f"{title}  {paint(state, _STYLES.get(state, 'yellow'), sys.stderr)}", err=True)
