"""knarr loglevel: shows or changes the log level of this host's processes."""

import click

from knarr.cli import options
from knarr.cluster.config import load
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import log_level
from knarr.cluster.supervision.processes import find_by_command_line, supervisor_of
from knarr.kits.log_format import LEVELS
from knarr.kits.text.printing import echo


@click.command()
@options.data_dir
@click.argument("level", type=click.Choice(list(LEVELS)), required=False)
def command(data_dir: str | None, level: str | None) -> None:
    """Show the log level of this host's processes, or change it until the next start."""
    config = load(data_dir)
    if supervisor_of(config) is None and not any(
        find_by_command_line(role, config.data_dir) for role in config.processes
    ):
        raise Refusal("nothing is running here", "start it with `knarr up --log-level LEVEL`")
    if level is not None:
        log_level.override(config, level)
    echo(log_level.read(config))
