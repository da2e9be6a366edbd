"""knarr host: removes another host from the cluster."""

from __future__ import annotations

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.config import load
from knarr.cluster.hosts import membership


@click.group()
def command() -> None:
    """Remove a lost host."""


@command.command()
@options.data_dir
@click.argument("name")
@click.option("--force", is_flag=True, help="Revoke the credentials even if the cluster knows no such host.")
def remove(data_dir: str | None, name: str, force: bool) -> None:
    """Remove a node or a master without draining it, and revoke its credentials."""
    membership.remove_host(load(data_dir), name, force, lifecycle.say_on_stderr)
    click.echo(f"host {name} removed")
