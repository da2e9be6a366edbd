"""knarr store: moves a cluster between the embedded store and an external etcd."""

from typing import Any

import click

from knarr.cli import options
from knarr.cluster import lifecycle
lazy from knarr.cluster import store_copy


@click.group()
def command() -> None:
    """Move a cluster between the embedded store and an external etcd."""


@command.command()
@click.option("--from", "source", metavar="DIR|etcd://HOST:PORT", required=True, help="Where the data is.")
@click.option("--to", "target", metavar="DIR|etcd://HOST:PORT", required=True, help="Where it should be.")
@options.etcd_settings
def copy(source: str, target: str, **given: Any) -> None:
    """Copy a cluster's data, compare it, and use the copy from now on.

    One side is the data directory of a master, the other one an etcd. All masters must be stopped. The old data stays.
    """
    store_copy.copy(source, target, given, lifecycle.say_on_stderr)
