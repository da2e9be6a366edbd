"""What the subcommands of `knarr compose` share: flags, the project in the cluster, and output."""

import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import IO, Any, Final

import click

from knarr.cli.colors import highlight
from knarr.cli.global_flags import open_session
from knarr.cluster.refusal import Refusal
from knarr.kits.text.color import Style, paint
from knarr.kits.text.printing import echo, with_label
lazy from knarr.client.errors import ApiError, InputError
lazy from knarr.client.kubeconfig import ConfigError
lazy from knarr.compose.deployed import Deployed
lazy from knarr.compose.identity import check_directory
lazy from knarr.compose.names import PART_OF, object_name
lazy from knarr.compose.reader import Selection, read_project
lazy from knarr.compose.stored import Stored
lazy from knarr.kubectl.errors import CommandError, format_for_user

_STYLES: Final[dict[str, Style]] = {"healthy": "green", "running": "green", "completed": "green", "unchanged": "dim"}
WAIT_SECONDS: Final = 900
TIMEOUT: Final = click.option(
    "--timeout",
    type=click.IntRange(1),
    default=WAIT_SECONDS,
    metavar="SECONDS",
    show_default=True,
    help="How long to wait.",
)
SERVICES: Final = click.argument("services", metavar="[SERVICE]...", nargs=-1)
#: Flags after the service's name belong to the command in the container.
COMMAND_FOLLOWS: Final = {"allow_interspersed_args": False}


def always[Decorated: Callable[..., Any]](*flags: str) -> Callable[[Decorated], Decorated]:
    """Accept and ignore a flag that Docker Compose users type by habit. knarr always behaves as if it were given."""
    return click.option(*flags, is_flag=True, expose_value=False, help="Accepted, and always the case.")


def rejected_flag[Decorated: Callable[..., Any]](
    *flags: str, way: str, is_flag: bool = False
) -> Callable[[Decorated], Decorated]:
    """Declare a flag of Docker Compose that knarr rejects.

    If it were not declared, it might be taken for a global flag of the same name.
    """

    def reject(context: click.Context, _option: click.Parameter, value: object) -> None:
        if value not in (None, False) and not context.resilient_parsing:
            raise click.UsageError(f"{flags[-1]} is not supported: {way}", context)

    return click.option(*flags, is_flag=is_flag, expose_value=False, callback=reject, help=f"Not supported: {way}.")


def stream_flags[Decorated: Callable[..., Any]](function: Decorated) -> Decorated:
    """The flags that `exec` and `run` have in common."""
    for option in (
        click.option("-w", "--workdir", metavar="DIR", help="The directory to run the command in."),
        click.option("-e", "--env", "variables", metavar="NAME[=VALUE]", multiple=True, help="May be repeated."),
        click.option("-t", "--tty", is_flag=True, expose_value=False, help="Accepted; the default in a terminal."),
        always("-i", "--interactive"),
        click.option("-T", "--no-tty", "--no-TTY", "no_tty", is_flag=True, help="Use no terminal."),
    ):
        function = option(function)
    return function


def wants_terminal(flags: Mapping[str, Any]) -> bool:
    """Whether to allocate a terminal. Not if input or output is redirected, because a TTY changes line endings."""
    return not flags["no_tty"] and sys.stdin.isatty() and sys.stdout.isatty()


def parse_variables(given: Sequence[str]) -> dict[str, str]:
    """Parse the values of --env.

    A name without a value gets its value from this process's environment, if it is set.
    """
    variables = {}
    for name, equals, value in (each.partition("=") for each in given):
        if not name or name.startswith("-"):
            raise click.BadParameter(f"{name}{equals}{value} is not NAME=VALUE", param_hint="--env")
        if equals or name in os.environ:
            variables[name] = value if equals else os.environ[name]
    return variables


@contextmanager
def deployed_project(given: tuple[Selection, str], *, must_exist: bool = False) -> Iterator[Deployed]:
    """The project as it is deployed. As with Docker Compose, -p without -f reads no file."""
    selection, namespace = given
    project = None if selection.name and not selection.files else read_project(selection)
    name = project.name if project else selection.name
    with project_in_cluster(name, namespace) as stored:
        check_directory(stored, selection.naming_directory())
        deployed = Deployed(stored, project)
        if not deployed.workloads:
            problem = f"the project {name} has no services in the namespace {stored.namespace}"
            if must_exist:
                raise Refusal(problem, "create them with `knarr compose up`")
            warn(problem)
        yield deployed


@contextmanager
def project_in_cluster(project: str, namespace: str) -> Iterator[Stored]:
    name = object_name(project)
    try:
        yield Stored(open_session().http, namespace or name, {PART_OF: name})
    except (ApiError, CommandError, ConfigError, InputError) as error:
        hint = "if you may use only some namespaces, name one with -n" if getattr(error, "code", 0) == 403 else ""
        raise Refusal(format_for_user(error).removeprefix("error: "), hint) from None


def say(text: str) -> None:
    echo(text, err=True, painter=highlight)


def warn(text: str) -> None:
    say(with_label("warning", text))


def show(title: str, state: str) -> None:
    def paint_state(line: str, stream: IO[Any]) -> str:
        return line.removesuffix(state) + paint(state, _STYLES.get(state, "yellow"), stream)

    echo(f"{title}  {state}", err=True, painter=paint_state)
