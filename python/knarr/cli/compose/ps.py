"""knarr compose ps"""

import json
import time
from dataclasses import asdict
from typing import Final

import click

from knarr.cli.compose.shared import SERVICES, always, deployed_project
from knarr.kits.text.printing import echo, print_data
lazy from knarr.compose.listing import list_containers
lazy from knarr.compose.reader import Selection
lazy from knarr.kubectl.printers.tabwriter import Table

_STATES: Final = ("created", "running", "restarting", "removing", "exited")
_COLUMNS: Final = ("name", "image", "service", "node", "status", "ports")


@click.command()
@SERVICES
@click.option("-a", "--all", "shows_all", is_flag=True, help="Also list what has ended or is stopped.")
@click.option("--status", "states", type=click.Choice(_STATES), multiple=True, help="Only this state; may be repeated.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the names of the pods.")
@click.option("--services", "only_services", is_flag=True, help="Print only the names of the services.")
@click.option("--format", "form", type=click.Choice(["table", "json"]), default="table", help="json: a line each.")
@always("--orphans")
@click.pass_obj
def ps(
    given: tuple[Selection, str],
    services: tuple[str, ...],
    shows_all: bool,
    states: tuple[str, ...],
    quiet: bool,
    only_services: bool,
    form: str,
) -> None:
    """List the project's containers."""
    states = states or tuple(each for each in _STATES if shows_all or each != "exited")
    with deployed_project(given) as deployed:
        everything = [each for _, each in sorted(deployed.workloads.items())]
        workloads = deployed.select(services, may_be_absent=True) if services else everything
        containers = [each for each in list_containers(deployed, workloads, time.time()) if each.state in states]
    if only_services or quiet:
        for name in dict.fromkeys(each.service if only_services else each.name for each in containers):
            echo(name, nl=bool(name))
    elif form == "json":
        for each in containers:
            print_data(json.dumps({key.title().replace("_", ""): value for key, value in asdict(each).items()}))
    else:
        rows = [[getattr(each, column).partition("@")[0] or "-" for column in _COLUMNS] for each in containers]
        echo(Table().lines([[column.upper() for column in _COLUMNS], *rows]), nl=False)
