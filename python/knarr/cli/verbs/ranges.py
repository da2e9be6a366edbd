"""knarr ranges: shows and extends the address ranges of pods."""

from __future__ import annotations

import click

from knarr.cli import options
from knarr.cluster import pod_ranges
from knarr.cluster.config import load


@click.group()
def command() -> None:
    """List the address ranges of pods, and add more to the running cluster."""


@command.command("list")
@options.data_dir
def list_(data_dir: str | None) -> None:
    """List the ranges, how many nodes use each, and how many can."""
    uses = pod_ranges.list_ranges(load(data_dir))
    click.echo(f"{'RANGE':<21}{'NODES':<8}CAPACITY")
    for each in uses:
        click.echo(f"{each.network!s:<21}{each.nodes:<8}{each.capacity}")


@command.command()
@options.data_dir
@click.option("--restore", is_flag=True, help="The range was added before and lost; nodes still have their parts.")
@click.argument("cidr")
def add(data_dir: str | None, restore: bool, cidr: str) -> None:
    """Add a range, such as 10.245.0.0/16. New nodes get their part of it once the earlier ranges are full."""
    added = pod_ranges.add(load(data_dir), cidr, options.warn, restore)
    click.echo(f"pod range {added.network} added; its capacity in nodes is {added.capacity}")
