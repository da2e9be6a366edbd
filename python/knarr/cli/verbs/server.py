"""knarr server: runs the API server in the foreground."""

from typing import Any

import click

from knarr.cli import options
from knarr.cli.role import run_role
lazy from knarr.cluster.roles import server


@click.command()
@options.data_dir
@options.host_settings
def command(data_dir: str | None, **given: Any) -> None:
    """Run the API server in the foreground.

    Its store and its scheduler are in the same process.
    """
    config = options.start_config(data_dir, given)

    def start() -> None:
        server.run(config)

    run_role("server", start)
