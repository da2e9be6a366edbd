"""knarr snapshot: saves the whole cluster to a file, and restores it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click

from knarr.cli import options
from knarr.cluster import backups, lifecycle, snapshots
from knarr.cluster.config import load
from knarr.cluster.snapshot_file import identities_in

FILE = click.Path(path_type=Path, dir_okay=False)
identity_option = click.option(
    "--identity", type=FILE, metavar="FILE", help="The private key of an encrypted snapshot."
)


@click.group()
def command() -> None:
    """Save the cluster with its private keys to a file, or restore it from one."""


@command.command()
@options.data_dir
@click.argument("file", type=FILE, required=False)
def save(data_dir: str | None, file: Path | None) -> None:
    """Save everything acknowledged so far, and verify it. Without FILE, make the next backup in --snapshot-dir now.

    The file gives full access to the cluster, so its mode is 0600. It is encrypted if the cluster has
    --snapshot-recipients.
    """
    config = load(data_dir)
    if file is None:
        made = backups.make(config)
        what = f"{made.path}: {made.size} bytes"
    else:
        about = snapshots.save(config, file)
        what = f"{file}: {about['bytes']} bytes of data"
        if about.get(snapshots.NO_LEADER):
            lifecycle.say_on_stderr("warning: this master has no leader, so the snapshot may lack recent writes")
    click.echo(f"{what}, with the cluster's private keys{', encrypted' if config.snapshot_recipients else ''}")


@command.command()
@options.data_dir
@click.argument("file", type=FILE)
@identity_option
@options.cluster
def restore(data_dir: str | None, file: Path, identity: Path | None, **given: Any) -> None:
    """Make this host the first master of the saved cluster. Start it with `knarr up`, then join other hosts."""
    request = options.requested(data_dir, given)
    identities = identities_in(identity)
    with request.locating_errors():
        snapshots.restore(request.data_dir, file, request.values, lifecycle.say_on_stderr, identities)


@command.command()
@click.argument("file", type=FILE)
@identity_option
def status(file: Path, identity: Path | None) -> None:
    """Show what a file contains."""
    click.echo(json.dumps(snapshots.status(file, identities_in(identity)), indent=1))


@command.command()
@click.argument("file", type=FILE)
@identity_option
def verify(file: Path, identity: Path | None) -> None:
    """Check that a file can be restored. Its data is loaded in a temporary directory."""
    about = snapshots.verify(file, identities_in(identity))
    click.echo(f"{file} is good: saved by {about['by']} at {about['taken']}")


@command.command()
@click.argument("file", type=FILE)
def keygen(file: Path) -> None:
    """Write a new private key to FILE, and print its public key for --snapshot-recipients. Keep FILE safe."""
    click.echo(snapshots.create_key(file))
