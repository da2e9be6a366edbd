"""knarr compose up"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from knarr.cli.compose.shared import TIMEOUT, always, project_in_cluster, say, show, warn
from knarr.cli.global_flags import open_session
from knarr.cluster.refusal import Refusal

if TYPE_CHECKING:
    from knarr.compose.reader import Selection
    from knarr.compose.stored import Stored
    from knarr.compose.waiting import Failure


@click.command()
@click.argument("services", metavar="", nargs=-1)
@TIMEOUT
@always("-d", "--detach", "--build", "--wait", "--remove-orphans")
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
    with project_in_cluster(project.name, namespace) as stored:
        data_dir = data_directory(open_session().kubeconfigs)
        application = convert(project, examine(stored.client, project, data_dir))
        for warning in application.warnings:
            warn(warning)
        width = max(len(each.title) for each in application.components)
        output = Output(lambda title, state: show(title.ljust(width), state), warn)
        host = images.building_host(application.components, stored.client.connection, data_dir)
        run = Up(stored, application, project.inactive, output)
        run.check(selection.naming_directory())
        run.warn_of_deleted_volumes(stored.client)
        if host:
            images.build_images(host, application.components, output.show, say)
        try:
            addresses = run.run(timeout, Clock())
        except Failure as failure:
            raise _explain(stored, failure) from None
    click.echo(f"{project.name} is up, in the namespace {stored.namespace}")
    for title, own in addresses.items():
        for address in own:
            click.echo(f"{title.ljust(width)}  {address}")
    if any(item["spec"].get("type") == "LoadBalancer" for each in application.components for item in each.routes):
        say("Use these addresses on this machine too: published ports are not on localhost.")


def _explain(stored: Stored, failure: Failure) -> Refusal:
    """Print what `why` says, roll back if the file asks for it, and return the error with the way back."""
    from knarr.client.errors import NotFound
    from knarr.compose.going_back import WORKING_TEMPLATE, roll_back, undo_commands, without_undo_commands
    from knarr.compose.waiting import Clock, why

    try:
        say(f"\n{without_undo_commands(why(stored, failure.item))}\n")
    except NotFound:
        say("")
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
