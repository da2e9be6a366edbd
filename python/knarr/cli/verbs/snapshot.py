"""knarr snapshot: saves the whole cluster to a file, and restores it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click

from knarr.cli import options
from knarr.cluster import lifecycle, snapshots
from knarr.cluster.config import load

FILE = click.Path(path_type=Path, dir_okay=False)


@click.group()
def command() -> None:
    """Save the cluster with its private keys to a file, or restore it from one."""


@command.command()
@options.data_dir
@click.argument("file", type=FILE)
def save(data_dir: str | None, file: Path) -> None:
    """Save everything acknowledged so far. The file gives full access to the cluster, so its mode is 0600."""
    found = snapshots.save(load(data_dir), file)
    click.echo(f"{file}: {found['bytes']} bytes of data, with the cluster's private keys")


@command.command()
@options.data_dir
@click.argument("file", type=FILE)
@options.cluster
def restore(data_dir: str | None, file: Path, **given: Any) -> None:
    """Make this host the first master of the saved cluster. Start it with `knarr up`, then join other hosts."""
    request = options.requested(data_dir, given)
    with request.locating_errors():
        snapshots.restore(request.data_dir, file, request.values, lifecycle.say_on_stderr)


@command.command()
@click.argument("file", type=FILE)
def status(file: Path) -> None:
    """Show what a file contains."""
    click.echo(json.dumps(snapshots.status(file), indent=1))
