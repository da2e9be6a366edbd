"""knarr compose run"""

import shlex
import signal
from typing import Any

import click

from knarr.cli.compose.shared import (
    COMMAND_FOLLOWS,
    WAIT_SECONDS,
    always,
    parse_variables,
    project_in_cluster,
    rejected_flag,
    say,
    show,
    stream_flags,
    wants_terminal,
    warn,
)
from knarr.cli.global_flags import open_session
lazy from knarr.cli.compose.run_streams import run_attached, run_detached
lazy from knarr.cli.compose.up import bring_up
lazy from knarr.compose.deployed import Deployed
lazy from knarr.compose.identity import check_directory
lazy from knarr.compose.lifecycle import Lifecycle
lazy from knarr.compose.names import object_name
lazy from knarr.compose.one_off_preparation import Overrides, Request, prepare, with_overrides
lazy from knarr.compose.reader import Project, Selection, read_project
lazy from knarr.compose.stored import Stored
lazy from knarr.compose.target import data_directory


def _split_command(_context: click.Context, _option: click.Parameter, text: str | None) -> list[str] | None:
    try:
        return None if text is None else shlex.split(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@click.command(context_settings=COMMAND_FOLLOWS)
@click.argument("service")
@click.argument("words", metavar="[COMMAND]...", nargs=-1)
@stream_flags
@click.option("-u", "--user", metavar="USER[:GROUP]", help="Instead of the service's user.")
@click.option("--entrypoint", metavar="COMMAND", callback=_split_command, help="Instead of the service's entry point.")
@click.option("-v", "--volume", "volumes", metavar="SOURCE:TARGET[:ro]", multiple=True, help="Also mount this.")
@click.option("-d", "--detach", is_flag=True, help="Print the pod's name, and leave it running.")
@click.option("--no-deps", is_flag=True, help="Do not start the services that it depends on.")
@click.option("--build", is_flag=True, help="Build the image, even if the service runs with an earlier one.")
@click.option("--pull", type=click.Choice(["always", "missing", "never"]), help="Instead of `pull_policy`.")
@always("--rm")
@rejected_flag("-p", "--publish", way="use `run -d`, and then `knarr port-forward`")
@rejected_flag("-P", "--service-ports", way="use `run -d`, and then `knarr port-forward`", is_flag=True)
@click.pass_obj
def run(given: tuple[Selection, str], /, service: str, words: tuple[str, ...], **flags: Any) -> None:
    """Run a command in a new container of a service. Its exit code becomes that of this command.

    The container has the service's volumes and variables, gets no traffic, and is removed afterwards."""
    selection, namespace = given
    overrides = Overrides(
        command=(words[1:] if words[:1] == ("--",) else words) or None,
        entrypoint=flags["entrypoint"],
        user=flags["user"],
        working_dir=flags["workdir"],
        variables=parse_variables(flags["variables"]),
        volumes=flags["volumes"],
    )
    project = read_project(selection, [service])
    changed = with_overrides(project, service, overrides)
    with project_in_cluster(project.name, namespace) as stored:
        check_directory(stored, selection.naming_directory())
        if not flags["no_deps"]:
            _start_dependencies(given, stored, project, service)
        data_dir = data_directory(open_session().kubeconfigs)
        request = Request(data_dir, flags["build"], flags["pull"], WAIT_SECONDS, show, say, warn)
        component, image = prepare(stored, changed, service, request)
        for number in (signal.SIGTERM, signal.SIGHUP):  # so that the container is removed
            signal.signal(number, signal.default_int_handler)
        try:
            if flags["detach"]:
                code = run_detached(stored, component)
            else:
                code = run_attached(stored, component, image, tty=wants_terminal(flags))
        except KeyboardInterrupt:
            code = 128 + signal.SIGINT
    raise click.exceptions.Exit(code)


def _start_dependencies(given: tuple[Selection, str], stored: Stored, project: Project, title: str) -> None:
    """Start a service's dependencies. Running ones stay as they are, even if the file has changed."""
    services = project.config["services"]
    needed = [each for each in services[title].get("depends_on") or () if each in services]
    present = Deployed(stored, project).workloads
    if missing := [each for each in needed if object_name(each) not in present]:
        bring_up(*given, missing, WAIT_SECONDS)
    if needed:
        deployed = Deployed(stored, project)
        workloads = deployed.with_dependencies(deployed.select(needed))
        Lifecycle(deployed, show, say, WAIT_SECONDS).start_for(object_name(title), workloads)
