"""knarr reset: removes everything of knarr from this host."""

from __future__ import annotations

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.config import load


@click.command()
@options.data_dir
@click.option("--yes", is_flag=True, help="Do not ask.")
def command(data_dir: str | None, yes: bool) -> None:
    """Stop everything on this host and delete its data, without asking the cluster.

    The other hosts are not informed; use `knarr leave` for that. On a single master, this deletes the whole cluster.
    """
    config = load(data_dir)
    what = "the cluster's data" if config.master else "this node"
    if not yes:
        stored = "volumes and backups" if config.paths.backups.exists() else "volumes"
        click.confirm(f"Delete {what} in {config.data_dir}, with the {stored} stored there?", abort=True, err=True)
    lifecycle.down(config, lifecycle.say_on_stderr, purge=True)
