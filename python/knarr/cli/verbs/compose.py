"""knarr compose: runs a Compose project on the cluster, or prints its manifests."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import click

from knarr.cli.colors import highlight
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cli.global_flags import Decorated, given_flags, open_session, session_flags
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import Object, name_of
from knarr.kits.text.color import Style, paint

if TYPE_CHECKING:
    from knarr.compose.reader import Selection
    from knarr.compose.stored import Stored
    from knarr.compose.waiting import Failure

#: Docker Compose's other commands, and what does their job here.
_COUNTERPARTS: Final = {
    "build": "compose up",
    "config": "compose convert",
    "cp": "cp FILE POD:PATH -n PROJECT",
    "exec": "exec -it deployment/SERVICE -n PROJECT -- COMMAND",
    "logs": "logs -f deployment/SERVICE -n PROJECT",
    "ps": "get pods -n PROJECT",
    "restart": "rollout restart deployment/SERVICE -n PROJECT",
    "run": "exec -it deployment/SERVICE -n PROJECT -- COMMAND",
    "start": "compose up",
    "stats": "top pods -n PROJECT",
    "stop": "scale deployment --all --replicas=0 -n PROJECT",
}
_STYLES: Final[dict[str, Style]] = {"healthy": "green", "running": "green", "completed": "green", "unchanged": "dim"}
_TIMEOUT: Final = click.option(
    "--timeout", type=click.IntRange(1), default=900, metavar="SECONDS", show_default=True, help="How long to wait."
)


def _always(*flags: str) -> Callable[[Decorated], Decorated]:
    """Flags that users of Docker Compose type by habit."""
    return click.option(*flags, is_flag=True, expose_value=False, help="Accepted, and always the case.")


class _Commands(click.Group):
    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] in _COUNTERPARTS and not ctx.resilient_parsing:
            ctx.fail(f"No such command {args[0]!r}. Use `knarr {_COUNTERPARTS[args[0]]}`.")
        return super().resolve_command(ctx, args)


@click.group(cls=_Commands)
@click.option("-f", "--file", "files", metavar="FILE", multiple=True, type=click.Path(), help="May be repeated.")
@click.option("-p", "--project-name", "name", metavar="NAME", default="", help="[default: that of its directory]")
@click.option("--profile", "profiles", metavar="NAME", multiple=True, help="Also run this profile's services.")
@click.option("--env-file", "env_files", metavar="FILE", multiple=True, type=click.Path(), help="Instead of .env.")
@click.option("--project-directory", "directory", metavar="DIR", default="", help="[default: that of the first file]")
@click.option("-n", "--namespace", metavar="NAME", default="", help="[default: the project's name]")
@click.option("--data-dir", metavar="DIR", help="The same as --kubeconfig DIR/admin.conf.")
@session_flags
@click.pass_context
def command(context: click.Context, /, namespace: str, data_dir: str | None, **flags: Any) -> None:
    """Run a Docker Compose project, or convert it to manifests.

    Docker's program `docker compose` reads the files, so it must be installed. It needs no Docker daemon."""
    from knarr.compose.reader import Selection

    if data_dir is not None:
        given_flags(context).insert(0, f"--kubeconfig={data_dir}/admin.conf")
    context.obj = Selection(**flags), namespace


@command.command()
@click.argument("services", metavar="", nargs=-1)
@_TIMEOUT
@_always("-d", "--detach", "--build", "--wait", "--remove-orphans")
@click.pass_obj
def up(given: tuple[Selection, str], services: tuple[str, ...], timeout: int) -> None:
    """Build, start or update the project, and wait until it works.

    It changes only what differs, and removes the services that have left the file. Volumes always stay."""
    from knarr.compose import images
    from knarr.compose.convert import convert
    from knarr.compose.reader import read_project
    from knarr.compose.target import data_directory, examine
    from knarr.compose.up import Output, Up
    from knarr.compose.waiting import Clock, Failure

    if services:
        raise click.UsageError("`up` takes no service: it updates those that have changed. Profiles select services.")
    selection, namespace = given
    project = read_project(selection)
    with _project_in_cluster(project.name, namespace) as stored:
        data_dir = data_directory(open_session().kubeconfigs)
        application = convert(project, examine(stored.client, project, data_dir))
        for warning in application.warnings:
            _warn(warning)
        width = max(len(each.title) for each in application.components)
        output = Output(lambda title, state: _show(title.ljust(width), state), _warn)
        host = images.building_host(application.components, stored.client.connection, data_dir)
        run = Up(stored, application, project.inactive, output)
        run.check(selection.naming_directory())
        run.warn_of_deleted_volumes(stored.client)
        if host:
            images.build_images(host, application.components, output.show, _say)
        try:
            addresses = run.run(timeout, Clock())
        except Failure as failure:
            raise _explain(stored, failure) from None
    click.echo(f"{project.name} is up, in the namespace {stored.namespace}")
    for title, own in addresses.items():
        for address in own:
            click.echo(f"{title.ljust(width)}  {address}")
    if any(item["spec"].get("type") == "LoadBalancer" for each in application.components for item in each.routes):
        _say("Use these addresses on this machine too: published ports are not on localhost.")


def _explain(stored: Stored, failure: Failure) -> Refusal:
    """Print what `why` says, roll back if the file asks for it, and return the error with the way back."""
    from knarr.client.errors import NotFound
    from knarr.compose.going_back import WORKING_TEMPLATE, roll_back, undo_commands, without_undo_commands
    from knarr.compose.waiting import Clock, why

    try:
        _say(f"\n{without_undo_commands(why(stored, failure.item))}\n")
    except NotFound:
        _say("")
    problem = str(failure)
    if not failure.is_timeout and roll_back(stored, failure.item, Clock()):
        problem += ", and is being rolled back to its last working version"
    hint = "correct the cause, and run the command again"
    if commands := undo_commands(stored):
        hint += ". To go back to what last worked, which undoes no change to data, run:\n  " + "\n  ".join(commands)
        hint += (
            "\n  If you have also changed published ports or removed services, run `up` with the earlier files instead"
        )
    elif any(WORKING_TEMPLATE in each["metadata"]["labels"] for each in stored.own("Deployment")):
        hint += ". The services that are still in the file have their earlier version"
    else:
        hint += ". `knarr compose down` removes the project, and keeps its volumes"
    return Refusal(problem, hint)


@command.command()
@click.option("-v", "--volumes", is_flag=True, help="Also delete the project's volumes.")
@click.option("--yes", is_flag=True, help="Do not ask before deleting volumes.")
@_TIMEOUT
@_always("--remove-orphans")
@click.pass_obj
def down(given: tuple[Selection, str], volumes: bool, yes: bool, timeout: int) -> None:
    """Stop and remove the project's services. Its volumes stay.

    With -p, it needs no Compose file."""
    from knarr.client.bin_forecast import warnings_of_loss
    from knarr.client.wire import finish
    from knarr.compose import removal
    from knarr.compose.identity import check_directory
    from knarr.compose.reader import read_project_name

    deleted: list[str] = []

    def confirm(claims: list[Object]) -> None:
        deleted.extend(map(name_of, claims))
        for line in finish(warnings_of_loss(stored.client, claims)):
            click.echo(line, err=True)
        if not yes:
            confirm_on_terminal(f"Delete the data of {', '.join(deleted)} in the namespace {stored.namespace}?")

    selection, namespace = given
    name = read_project_name(selection)
    with _project_in_cluster(name, namespace) as stored:
        check_directory(stored, selection.naming_directory())
        kept = removal.down(stored, confirm if volumes else None, _show, timeout)
    if kept is None:
        _warn(f"the project {name} has nothing in the namespace {stored.namespace}")
    else:
        click.echo(f"{name} is down" + (f"; its volumes stay: {', '.join(kept)}" if kept else ""))
    if deleted:
        restore = f"knarr volume restore {deleted[0]} -n {stored.namespace} --from bin"
        _say(f"While it is in the bin, a local volume comes back with: {restore}")


@command.command("convert")
@click.pass_obj
def convert_(given: tuple[Selection, str]) -> None:
    """Print the project as plain manifests for any Kubernetes. It asks no cluster.

    The Secrets in the output contain the values from .env."""
    from knarr.cli.client_setup import use_utf8_output
    from knarr.compose.convert import convert, manifests
    from knarr.compose.reader import read_project
    from knarr.compose.service import Target

    selection, namespace = given
    application = convert(read_project(selection), Target())
    for warning in application.warnings:
        _warn(warning)
    use_utf8_output()
    click.echo(manifests(application, namespace), nl=False)


@contextmanager
def _project_in_cluster(project: str, namespace: str) -> Iterator[Stored]:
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


def _say(text: str) -> None:
    click.echo(highlight(text, sys.stderr), err=True)


def _warn(text: str) -> None:
    _say(f"warning: {text}")


def _show(title: str, state: str) -> None:
    click.echo(f"{title}  {paint(state, _STYLES.get(state, 'yellow'), sys.stderr)}", err=True)
