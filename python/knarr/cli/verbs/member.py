"""knarr member: lists and removes masters."""

from __future__ import annotations

import json

import click

from knarr.cli import options
from knarr.cluster import group
from knarr.cluster.config import load


@click.group()
def command() -> None:
    """List the masters, or remove a lost one."""


@command.command("list")
@options.data_dir
@click.option("-o", "--output", type=click.Choice(["json"]), help="Print JSON.")
def list_(data_dir: str | None, output: str | None) -> None:
    """List the masters."""
    found = group.group(load(data_dir))
    members = found["members"]
    if output == "json":
        click.echo(json.dumps(members, indent=1))
        return
    click.echo(f"{'NAME':<20}{'ADDRESS':<24}{'ROLE':<10}{'HEARD':<7}LAG")
    for each in members:
        role = "leader" if each["leads"] else "voter" if each["voter"] else "learner"
        lag = "-" if each["lag"] is None else each["lag"]
        heard = "yes" if each["heard"] else "no" if group.would_hear(found["standing"], each) else "-"
        click.echo(f"{each['name']:<20}{each['address']:<24}{role:<10}{heard:<7}{lag}")


@command.command()
@options.data_dir
@click.argument("name")
def remove(data_dir: str | None, name: str) -> None:
    """Remove a master permanently, and revoke its certificates. Its Node stays; `knarr host remove` deletes both."""
    config = load(data_dir)
    group.remove(config, name)
    click.echo(group.advice_after_master(config, name), err=True)
    click.echo(f"member {name} removed")
