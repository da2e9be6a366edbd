"""knarr upgrade: finishes an upgrade."""

from __future__ import annotations

import click

from knarr.cli import options
from knarr.cluster import upgrade
from knarr.cluster.config import load


@click.group()
def command() -> None:
    """Finish an upgrade. `install.sh` installs the new release."""


@command.command()
@options.data_dir
def finish(data_dir: str | None) -> None:
    """Raise the feature level now, and update the built-in Traefik. Run it on a master, once all are upgraded.

    A release with a lower feature level cannot open the cluster's data afterwards. Without this command, the level
    rises three days after the last master was upgraded.
    """
    upgrade.finish(load(data_dir), click.echo)
