"""knarr compose stop, start and restart"""

from typing import Final

import click

from knarr.cli.compose.shared import SERVICES, WAIT_SECONDS, deployed_project, say, show
lazy from knarr.compose.lifecycle import Lifecycle
lazy from knarr.compose.reader import Selection

_GRACE: Final = click.option(
    "-t",
    "--timeout",
    "grace_seconds",
    type=click.IntRange(0),
    metavar="SECONDS",
    help="Kill containers after this time, instead of after their stop_grace_period.",
)
_WAIT_TIMEOUT: Final = click.option(
    "--wait-timeout",
    "seconds",
    type=click.IntRange(1),
    default=WAIT_SECONDS,
    metavar="SECONDS",
    show_default=True,
    help="How long to wait.",
)
_YES: Final = click.option("--yes", is_flag=True, help="Go on even if a volume's directory is gone.")


@click.command()
@SERVICES
@_GRACE
@_WAIT_TIMEOUT
@_YES
@click.pass_obj
def stop(
    given: tuple[Selection, str], services: tuple[str, ...], grace_seconds: int | None, seconds: int, yes: bool
) -> None:
    """Stop services until `start` or `up`."""
    with deployed_project(given) as deployed:
        workloads = deployed.select(services, may_be_absent=True)
        Lifecycle(deployed, show, say, seconds, grace_seconds).stop(workloads, is_confirmed=yes)


@click.command()
@SERVICES
@click.option("--wait", is_flag=True, help="Also wait until they are healthy.")
@_WAIT_TIMEOUT
@click.pass_obj
def start(given: tuple[Selection, str], services: tuple[str, ...], wait: bool, seconds: int) -> None:
    """Start stopped services, and those that they depend on.

    A one-off service that has ended runs again."""
    with deployed_project(given, must_exist=True) as deployed:
        workloads = deployed.select(services)
        lifecycle = Lifecycle(deployed, show, say, seconds)
        lifecycle.require_replicas(workloads if services else ())
        lifecycle.start(deployed.with_dependencies(workloads), until_healthy=wait)


@click.command()
@SERVICES
@click.option("--no-deps", is_flag=True, help="Leave out the services that depend on these with `restart: true`.")
@_GRACE
@_WAIT_TIMEOUT
@_YES
@click.pass_obj
def restart(
    given: tuple[Selection, str],
    services: tuple[str, ...],
    no_deps: bool,
    grace_seconds: int | None,
    seconds: int,
    yes: bool,
) -> None:
    """Replace the containers of services. Changes of the file need `up`."""
    with deployed_project(given, must_exist=True) as deployed:
        workloads = deployed.select(services)
        lifecycle = Lifecycle(deployed, show, say, seconds, grace_seconds)
        lifecycle.require_replicas(workloads if services else ())
        lifecycle.restart(workloads if no_deps else deployed.with_restarting_dependents(workloads), is_confirmed=yes)
