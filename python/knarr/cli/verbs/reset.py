"""knarr reset: removes everything of knarr from this host, except for backups."""

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.config import resolve_data_dir
from knarr.cluster.hosts import deletion
from knarr.kits.log_format import log_to_stderr


@click.command()
@options.data_dir
@click.option("--yes", is_flag=True, help="Do not ask.")
def command(data_dir: str | None, yes: bool) -> None:
    """Stop everything on this host and delete its data, without asking the cluster.

    Lists what is affected, and asks. The other hosts are not informed; use `knarr leave` for that. On a single master,
    this deletes the whole cluster. Backups stay; `knarr down --purge` deletes those in the data directory too.
    """

    def confirm(question: str) -> None:
        click.confirm(question, abort=True, err=True)

    log_to_stderr("warning")
    deletion.purge(resolve_data_dir(data_dir), lifecycle.say_on_stderr, None if yes else confirm, keeps_backups=True)
