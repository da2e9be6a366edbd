"""knarr compose: runs a Compose project on the cluster, or prints its manifests."""

from dataclasses import fields
from typing import Any, Final

import click

from knarr.cli.compose.exec import exec_
from knarr.cli.compose.lifecycle import restart, start, stop
from knarr.cli.compose.logs import logs
from knarr.cli.compose.ps import ps
from knarr.cli.compose.pull import pull
from knarr.cli.compose.run import run
from knarr.cli.compose.shared import TIMEOUT, always, project_in_cluster, say, show, warn
from knarr.cli.compose.up import up
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cli.global_flags import given_flags, session_flags
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import Object, name_of
from knarr.kits.text.printing import echo, print_data
lazy from knarr.cli.client_setup import use_utf8_output
lazy from knarr.cli.compose.printed_values import warnings_of_values
lazy from knarr.compose import removal
lazy from knarr.compose.convert import convert, manifests
lazy from knarr.compose.identity import check_directory
lazy from knarr.compose.names import object_name
lazy from knarr.compose.reader import Selection, read_project, read_project_name
lazy from knarr.compose.service import Target
lazy from knarr.compose.stored import WORKLOADS

#: The Docker Compose commands that knarr lacks, and what to use instead.
_COUNTERPARTS: Final = {
    "build": "compose up",
    "config": "compose convert",
    "cp": "cp FILE POD:PATH -n {namespace}",
    "events": "events --watch -n {namespace}",
    "images": "compose ps",
    "port": "compose ps",
    "stats": "top pods -n {namespace}",
}


class _Commands(click.Group):
    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] in _COUNTERPARTS and not ctx.resilient_parsing:
            counterpart = _COUNTERPARTS[args[0]]
            if "{namespace}" in counterpart:
                counterpart = counterpart.format(namespace=_namespace(ctx.params))
            ctx.fail(f"No such command {args[0]!r}. Use `knarr {counterpart}`.")
        return super().resolve_command(ctx, args)


def _namespace(flags: dict[str, Any]) -> str:
    """The project's namespace, or a placeholder if there is no project to read."""
    selection = Selection(**{each.name: flags[each.name] for each in fields(Selection)})
    try:
        return flags["namespace"] or object_name(read_project_name(selection))
    except Refusal:
        return "PROJECT"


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
    if data_dir is not None:
        given_flags(context).insert(0, f"--kubeconfig={data_dir}/admin.conf")
    context.obj = Selection(**flags), namespace


for _each in (up, ps, logs, exec_, run, pull, restart, stop, start):
    command.add_command(_each)


@command.command()
@click.option("-v", "--volumes", is_flag=True, help="Also delete the project's volumes.")
@click.option("--yes", is_flag=True, help="Do not ask before deleting volumes, and go on even if one is gone.")
@TIMEOUT
@always("--remove-orphans")
@click.pass_obj
def down(given: tuple[Selection, str], volumes: bool, yes: bool, timeout: int) -> None:
    """Stop and remove the project's services. Its volumes stay.

    With -p, it needs no Compose file. With --profile, the services of other profiles stay."""
    deleted: list[str] = []

    def confirm(claims: list[Object]) -> None:
        deleted.extend(map(name_of, claims))
        if not yes:
            confirm_on_terminal(f"Delete the data of {', '.join(deleted)} in the namespace {stored.namespace}?")

    selection, namespace = given
    project = read_project(selection) if set(selection.profiles) - {"*"} else None
    name = project.name if project else read_project_name(selection)
    inactive = project.inactive if project else ()
    with project_in_cluster(name, namespace) as stored:
        check_directory(stored, selection.naming_directory())
        kept = removal.down(stored, confirm if volumes else None, show, timeout, inactive, is_confirmed=yes)
        staying = sorted(map(name_of, stored.own(*WORKLOADS)))
    if kept is None:
        warn(f"the project {name} has nothing in the namespace {stored.namespace}")
    else:
        state = f"is down, except for {', '.join(staying)}" if staying else "is down"
        echo(f"{name} {state}" + (f"; its volumes stay: {', '.join(kept)}" if kept else ""))
    if deleted:
        restore = f"knarr volume restore {deleted[0]} -n {stored.namespace} --from bin"
        say(f"While it is in the bin, a local volume comes back with: {restore}")


@command.command("convert")
@click.pass_obj
def convert_(given: tuple[Selection, str]) -> None:
    """Print the project as plain manifests for any Kubernetes. It asks no cluster.

    The Secrets in the output contain the values from .env."""
    selection, namespace = given
    project = read_project(selection)
    application = convert(project, Target())
    for warning in (*application.warnings, *warnings_of_values(project, application.objects())):
        warn(warning)
    use_utf8_output()
    print_data(manifests(application, namespace), nl=False)
